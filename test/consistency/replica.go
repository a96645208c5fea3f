package consistency

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// Versions compares what clients observed. Two clients that have a service with the same index must have the same
// instances. It is safe for concurrent use.
type Versions struct {
	mu           sync.Mutex
	contents     map[version]string
	observations int
	differences  []string
}

type version struct {
	service string
	index   uint64
}

// NewVersions returns a Versions without observations.
func NewVersions() *Versions { return &Versions{contents: map[version]string{}} }

// Observe adds the instances of a service that a client has at an index.
func (v *Versions) Observe(client, service string, index uint64, instances []*registry.Instance) {
	content := Format(instances)
	v.mu.Lock()
	defer v.mu.Unlock()
	v.observations++
	at := version{service, index}
	first, found := v.contents[at]
	if !found {
		v.contents[at] = content
	} else if first != content {
		v.differences = append(v.differences, fmt.Sprintf("%s has %s at index %d with %s, another client had %s",
			client, service, index, content, first))
	}
}

// Check returns an error if two observations differ.
func (v *Versions) Check() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.differences) == 0 {
		return nil
	}
	return fmt.Errorf("%d observations differ; the first: %s", len(v.differences), v.differences[0])
}

// Len returns the number of observations, and the number of different versions.
func (v *Versions) Len() (observations, versions int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.observations, len(v.contents)
}

// Format returns a string that is equal for equal instances.
func Format(instances []*registry.Instance) string {
	var b strings.Builder
	byID := func(a, b *registry.Instance) int { return cmp.Compare(a.ID, b.ID) }
	for _, i := range slices.SortedFunc(slices.Values(instances), byID) {
		fmt.Fprintf(&b, "[%s@%d %s %s]", i.ID, i.ModifyIndex, i.Metadata["version"], i.Status)
	}
	return b.String()
}

// Replica holds the services as a watcher has them. It is safe for concurrent use.
//
// It applies events only when it has received an event with an ID, because the state between two IDs may never have
// existed.
type Replica struct {
	name     string
	versions *Versions

	mu        sync.Mutex
	services  map[string]map[string]*registry.Instance // by service and ID
	indexes   map[string]uint64                        // by service
	unapplied []api.Event
}

// NewReplica returns an empty replica of a watcher with a name. It adds each state of a service to versions.
func NewReplica(name string, versions *Versions) *Replica {
	return &Replica{
		name: name, versions: versions, services: map[string]map[string]*registry.Instance{},
		indexes: map[string]uint64{},
	}
}

// Interrupt discards the events since the last ID. The node with which the watch continues sends them again.
func (r *Replica) Interrupt() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unapplied = nil
}

// Receive receives the next event. It returns an error if the event is invalid, or if a service or an instance goes
// back to an earlier index.
func (r *Replica) Receive(e api.Event) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unapplied = append(r.unapplied, e)
	if e.ID == nil {
		return nil
	}
	events := r.unapplied
	r.unapplied = nil
	for _, e := range events {
		if err := r.apply(e); err != nil {
			return fmt.Errorf("%s: %s: %w", r.name, e.Event, err)
		}
	}
	return nil
}

func (r *Replica) apply(e api.Event) error {
	switch e.Event {
	case api.EventReset:
		clear(r.services)
		clear(r.indexes)
	case api.EventSnapshot:
		var s api.DiscoverResponse
		if err := json.Unmarshal(e.Data, &s); err != nil {
			return err
		}
		delete(r.services, s.Service)
		return r.update(s.Service, s.Index, s.Instances, nil)
	case api.EventDelta:
		var d api.Delta
		if err := json.Unmarshal(e.Data, &d); err != nil {
			return err
		}
		return r.update(d.Service, d.Index, d.Upserted, d.Removed)
	}
	return nil
}

func (r *Replica) update(service string, index uint64, upserted []*registry.Instance, removed []string) error {
	if last := r.indexes[service]; last > index {
		return fmt.Errorf("%s goes back from index %d to %d", service, last, index)
	}
	r.indexes[service] = index
	instances := r.services[service]
	if instances == nil {
		instances = map[string]*registry.Instance{}
		r.services[service] = instances
	}
	for _, i := range upserted {
		if old := instances[i.ID]; old != nil && old.ModifyIndex > i.ModifyIndex {
			return fmt.Errorf("%s/%s goes back from index %d to %d", service, i.ID, old.ModifyIndex, i.ModifyIndex)
		}
		instances[i.ID] = i
	}
	for _, id := range removed {
		delete(instances, id)
	}
	r.versions.Observe(r.name, service, index, r.instances(service))
	return nil
}

func (r *Replica) instances(service string) []*registry.Instance {
	return slices.Collect(maps.Values(r.services[service]))
}

// Content returns the instances of a service in the form of [Format].
func (r *Replica) Content(service string) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return Format(r.instances(service))
}
