package mesh

import (
	"time"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// maxDrainTime limits how long the acknowledgement of a removal waits for running requests. It is long enough for a busy
// server to read a request that was sent before the removal. A slow response must not delay the drain of the instance
// for longer.
const maxDrainTime = 5 * time.Second

// instancesChanged closes the connections of removed instances, and frees the state of a service that is no longer in use.
//
// It acknowledges the removal of an instance only when no request to the instance waits for a response. Otherwise a server that shuts
// down after its drain could close a connection that looks idle, although a request is in flight.
func (t *Transport) instancesChanged(service string, instances []registry.Instance, inUse bool) {
	busy := t.pools.update(service, instances, inUse)
	if !inUse {
		t.services.Delete(service)
		return
	}
	cache, ok := t.source.(lb.Cache)
	if !ok {
		return
	}
	for _, idle := range busy {
		acknowledge := cache.DelayAcknowledgement(service)
		go func() {
			defer acknowledge()
			select {
			case <-idle:
			case <-time.After(maxDrainTime):
			}
		}()
	}
}
