package healthchecks

import (
	"fmt"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

const (
	zoneSize     = 10
	zoneInterval = 2 * time.Second
	zoneTimeout  = 500 * time.Millisecond
)

// startZones starts a cluster and three zones, each of which is one host. The service web has instances in all zones.
func startZones(t *testing.T) (c *cluster, zones []*testcluster.Host) {
	t.Helper()
	if testDuration(t) < time.Minute {
		t.Skip("part of scripts/long.sh health-checks")
	}
	c = startCluster(t, "--dns-addr", "0.0.0.0:8600")
	for range 3 {
		zone := c.AddHost()
		zones = append(zones, zone)
		startInstances(t, zone, ":80")
		c.registerInZone("web", zone, zoneSize)
	}
	c.waitForHealthy("web", 3*zoneSize, 20*time.Second)
	return c, zones
}

// registerInZone registers n instances that fail at their first timeout.
// That leaves the others the least time to respond.
func (c *cluster) registerInZone(service string, zone *testcluster.Host, n int) {
	c.Helper()
	var operations []string
	for _, address := range addresses(zone, n) {
		operations = append(operations, fmt.Sprintf(`{"register": {"service": %q, "address": %q, "port": 80, "zone": %q,
			"checks": [{"type": "http", "interval": %q, "timeout": %q, "fall": 1}]}}`,
			service, address, zone.Address(0), zoneInterval, zoneTimeout))
	}
	testcluster.Batch(c, c.Nodes[0].HTTP, operations)
}

func (c *cluster) cutOff(zones ...*testcluster.Host) {
	for _, zone := range zones {
		for _, node := range c.Nodes {
			c.CutHost(node, zone)
		}
	}
}

func (c *cluster) countInDNS(service string) int {
	c.Helper()
	question := new(dns.Msg).SetQuestion(service+".service.consul.", dns.TypeA)
	answer, _, err := (&dns.Client{Net: "tcp"}).Exchange(question, nodeAddress(c.Nodes[0])+":8600")
	if err != nil {
		c.Fatal(err)
	}
	return len(answer.Answer)
}

func TestZoneLosesItsPower(t *testing.T) {
	c, zones := startZones(t)
	// When a single instance leaves depends on the time of its check within the interval.
	// The last of many is the reference.
	const singles = 40
	for n := range singles {
		c.registerInZone(fmt.Sprint("single", n), zones[0], 1)
		c.waitForHealthy(fmt.Sprint("single", n), 1, 20*time.Second)
	}
	c.cutOff(zones[0])
	cut := time.Now()
	waitFor := func(service string, want int) time.Duration {
		testutil.Eventually(t, 30*time.Second, func() error {
			if got := c.countInDNS(service); got != want {
				return fmt.Errorf("DNS has %d instances of %s, want %d", got, service, want)
			}
			return nil
		})
		return time.Since(cut).Round(time.Millisecond)
	}
	var single time.Duration
	for n := range singles {
		single = waitFor(fmt.Sprint("single", n), 0)
	}
	all := waitFor("web", 2*zoneSize)
	t.Logf("a single instance has left DNS after %s, and the whole zone after %s; the interval is %s", single, all,
		zoneInterval)
	if all > single+zoneInterval+200*time.Millisecond { // for the polling
		t.Error("the zone has left more than one interval later")
	}
}

func TestAllZonesAreCutOff(t *testing.T) {
	c, zones := startZones(t)
	cut, left := time.Now(), 0
	for c.cutOff(zones...); time.Since(cut) < time.Minute; time.Sleep(100 * time.Millisecond) {
		left = max(left, 3*zoneSize-c.countInDNS("web"))
	}
	t.Logf("%d of %d instances have left DNS within a minute", left, 3*zoneSize)
	if left != 3*zoneSize/5 {
		t.Error("want a fifth")
	}
}
