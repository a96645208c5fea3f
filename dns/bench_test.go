package dns

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// firstPort is the port of the first instance of a fleet.
const firstPort = 1000

// fleet is a kind of service, with the queries that are typical for it.
type fleet struct {
	name    string
	queries []question
	split   registry.Split
	adapt   func(i *registry.Instance) // changes a native instance with an IP address; can be nil
}

type question struct {
	label, name string
	recordType  uint16
}

func (q question) packet() []byte {
	packet, _ := new(dns.Msg).SetQuestion(q.name, q.recordType).Pack()
	return packet
}

func fleets() []fleet {
	a := question{"A", "web.service.muster.", dns.TypeA}
	aaaa := question{"AAAA", "web.service.muster.", dns.TypeAAAA}
	srv := question{"SRV", "web.service.muster.", dns.TypeSRV}
	tag := question{"tag", "blue.web.service.muster.", dns.TypeA}
	missingTag := question{"missing tag", "red.web.service.muster.", dns.TypeA}
	port := question{"port", "web.service.admin.port.muster.", dns.TypeSRV}

	onConsulHost := func(i *registry.Instance) {
		i.Consul = &registry.Consul{Host: i.Address, ID: i.ID, Details: `{"Ports":[{"Name":"admin","Port":90}]}`}
		i.ID += ":" + i.Address
	}
	withIPv6 := func(i *registry.Instance) { i.Address = "fd00::" + i.Address }
	atOneAddress := func(i *registry.Instance) { i.Address = "10.0.0.1" }
	withHostName := func(i *registry.Instance) { i.Address = i.ID + ".example" }
	return []fleet{
		{name: "IPv4", queries: []question{a, aaaa, srv, tag, missingTag}},
		{name: "IPv6", queries: []question{aaaa}, adapt: withIPv6},
		{name: "one address", queries: []question{a}, adapt: atOneAddress},
		{name: "host names", queries: []question{a, srv}, adapt: withHostName},
		{name: "split", queries: []question{a, srv}, split: registry.Split{"0": 100, "1": 0}},
		{name: "Consul", queries: []question{a, srv, port}, adapt: onConsulHost},
	}
}

func (f fleet) instance(n int) registry.Instance {
	i := registry.Instance{
		Service:  "web",
		ID:       fmt.Sprint("web-", n),
		Address:  fmt.Sprintf("10.0.%d.%d", n/250, n%250),
		Port:     firstPort + n,
		Zone:     fmt.Sprint("zone-", n%3),
		Weight:   1 + n%100,
		Tags:     []string{"http", []string{"blue", "green"}[n%2]},
		Metadata: map[string]string{"version": fmt.Sprint(n % 2)},
	}
	if f.adapt != nil {
		f.adapt(&i)
	}
	return i.Normalize()
}

// start returns a server whose service has a number of instances.
func (f fleet) start(t testing.TB, instances int) fixture {
	var operations []operation.Operation
	for n := range instances {
		i := f.instance(n)
		if i.Consul != nil {
			operations = append(operations, operation.Register{Instance: hostRecord(i.Consul.Host, registry.Healthy)})
		}
		operations = append(operations, operation.Register{Instance: i})
	}
	started := newFixture(t)
	for batch := range slices.Chunk(operations, 100) {
		started.propose(fsm.Write{Operations: batch})
	}
	if f.split != nil {
		started.propose(fsm.PolicyChange{Policy: registry.Policy{Service: "web", Split: f.split}})
	}
	return started
}

// hostRecord returns the record of a host of Consul's API, with one check.
func hostRecord(address string, status registry.Status) registry.Instance {
	record := registry.Instance{
		Service: registry.HostService, ID: consulhost.RecordID(address), Address: address,
		Consul: &registry.Consul{Host: address},
		Checks: []registry.Check{{Type: registry.CheckTTL, Status: status, Consul: &registry.ConsulCheck{}}},
	}
	return record.Normalize()
}

// benchmarkQueries runs a benchmark for each query of each fleet, at several sizes.
func benchmarkQueries(b *testing.B, run func(b *testing.B, f fleet, started fixture, packet []byte)) {
	for _, f := range fleets() {
		for _, size := range []int{3, 30, 100, 5_000, 10_000} {
			b.Run(fmt.Sprintf("%s/instances=%d", f.name, size), func(b *testing.B) {
				started := f.start(b, size)
				for _, q := range f.queries {
					b.Run(q.label, func(b *testing.B) { run(b, f, started, q.packet()) })
				}
			})
		}
	}
}

// BenchmarkQuery answers a query over UDP, without the socket.
func BenchmarkQuery(b *testing.B) {
	benchmarkQueries(b, func(b *testing.B, _ fleet, started fixture, packet []byte) {
		started.server.respond(b.Context(), node.Caller{}, packet, false)
		for b.Loop() {
			started.server.respond(b.Context(), node.Caller{}, packet, false)
		}
	})
}

// BenchmarkQueryAfterChange changes an instance before each query. Only ns/query leaves out the change.
func BenchmarkQueryAfterChange(b *testing.B) {
	benchmarkQueries(b, func(b *testing.B, f fleet, started fixture, packet []byte) {
		var answering time.Duration
		changed := f.instance(0)
		for b.Loop() {
			changed.Weight = changed.Weight%100 + 1
			started.register(changed)
			start := time.Now()
			started.server.respond(b.Context(), node.Caller{}, packet, false)
			answering += time.Since(start)
		}
		b.ReportMetric(float64(answering)/float64(b.N), "ns/query")
	})
}
