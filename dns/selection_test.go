package dns

import (
	"fmt"
	"maps"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/miekg/dns"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// ask is like [fixture.exchange] over UDP, but uses no socket.
func (f fixture) ask(name string, recordType uint16) *dns.Msg {
	f.Helper()
	packet := question{name: name, recordType: recordType}.packet()
	reply := new(dns.Msg)
	if err := reply.Unpack(f.server.respond(f.Context(), node.Caller{}, packet, false)); err != nil {
		f.Error(err)
	}
	return reply
}

func dataOf(records []dns.RR) (data []string) {
	for _, r := range records {
		data = append(data, strings.TrimPrefix(r.String(), r.Header().String()))
	}
	return data
}

// wantedData is a plain model of the answers, for instances that have at most one host name.
func wantedData(instances map[string]registry.Instance, tag string, recordType uint16) (data []string, exists bool) {
	byType := map[uint16][]string{}
	for _, i := range instances {
		if len(i.Checks) > 0 || (tag != "" && !slices.Contains(i.Tags, tag)) {
			continue
		}
		target := i.Address + "."
		switch ip, err := netip.ParseAddr(i.Address); {
		case err != nil:
			byType[dns.TypeCNAME] = append(byType[dns.TypeCNAME], target)
		case ip.Is4():
			byType[dns.TypeA] = append(byType[dns.TypeA], i.Address)
			target = addressName(ip, "muster.")
		default:
			byType[dns.TypeAAAA] = append(byType[dns.TypeAAAA], i.Address)
			target = addressName(ip, "muster.")
		}
		byType[dns.TypeSRV] = append(byType[dns.TypeSRV], fmt.Sprint("1 100 ", i.Port, " ", target))
	}

	byType[dns.TypeANY] = slices.Concat(byType[dns.TypeA], byType[dns.TypeAAAA])
	if len(byType[dns.TypeANY]) > 0 {
		delete(byType, dns.TypeCNAME)
	} else if recordType != dns.TypeSRV && recordType != dns.TypeMX {
		recordType = dns.TypeCNAME
	}
	return slices.Compact(slices.Sorted(slices.Values(byType[recordType]))), len(byType[dns.TypeSRV]) > 0
}

func TestAnswersFollowEveryChange(t *testing.T) {
	random := testutil.NewRand(t)
	oneOf := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	f := newFixture(t)
	instances := map[string]registry.Instance{}
	for range 300 {
		i := registry.Instance{
			Service: "web", ID: oneOf("a", "b", "c", "d"), Port: 80 + random.IntN(2),
			Address: oneOf("10.0.0.1", "10.0.0.2", "2001:db8::1", "1.db2"), Tags: []string{oneOf("blue", "green")},
		}
		if random.IntN(4) == 0 {
			i.Checks = []registry.Check{{Type: registry.CheckTCP}} // It is unhealthy until its check passes.
		}
		if _, exists := instances[i.ID]; exists && random.IntN(3) == 0 {
			f.propose(fsm.Write{Operations: []operation.Operation{operation.Deregister{Service: "web", ID: i.ID}}})
			delete(instances, i.ID)
		} else {
			f.register(i)
			instances[i.ID] = i
		}

		for range random.IntN(30) {
			tag := oneOf("", "blue", "green", "red")
			recordType := dns.StringToType[oneOf("A", "AAAA", "SRV", "ANY", "CNAME", "MX")]
			reply := f.ask(strings.TrimPrefix(tag+".web.service.muster.", "."), recordType)
			got := slices.Sorted(slices.Values(dataOf(reply.Answer)))
			want, exists := wantedData(instances, tag, recordType)
			if !slices.Equal(got, want) || exists != (reply.Rcode == dns.RcodeSuccess) {
				t.Fatalf("got %v, want %v from %+v", reply, want, instances)
			}
		}
	}
}

func TestSRVWeightFollowsTheChecksOfTheHost(t *testing.T) {
	f := newFixture(t)
	f.register(registry.Instance{
		Service: "web", ID: "web:10.0.0.1", Address: "10.0.0.1", Port: 80, Weight: 9,
		Consul: &registry.Consul{Host: "10.0.0.1", ID: "web", WarningWeight: 3},
	})
	f.want("web.service.muster. SRV", "NOERROR, 1 9 80 0a000001.addr.muster., 10.0.0.1")
	f.register(hostRecord("10.0.0.1", registry.Warning))
	f.want("web.service.muster. SRV", "NOERROR, 1 3 80 0a000001.addr.muster., 10.0.0.1")
}

// An address that has nearly all instances should come first, but must not crowd out the others.
func TestInstancesThatShareAnAddress(t *testing.T) {
	for addresses, wantRecords := range map[int]int{10: 10, 50: 29} {
		crowded := fleet{adapt: func(i *registry.Instance) {
			if i.Port >= firstPort+addresses {
				i.Address = "10.0.0.0"
			}
		}}
		f := crowded.start(t, 1000)
		comesFirst := 0
		seen := map[string]bool{}
		for range 200 {
			reply := f.ask("web.service.muster.", dns.TypeA)
			got := dataOf(reply.Answer)
			if got[0] == "10.0.0.0" {
				comesFirst++
			}
			slices.Sort(got)
			if len(slices.Compact(got)) != wantRecords || reply.Truncated != (wantRecords < addresses) {
				t.Fatalf("got %v, want %d of %d addresses", reply, wantRecords, addresses)
			}
			for _, address := range got {
				seen[address] = true
			}
		}
		if comesFirst < 150 || len(seen) != addresses {
			t.Errorf("it came first in %d of 200 answers, which had %d addresses; want about 190 and %d",
				comesFirst, len(seen), addresses)
		}
	}
}

func TestConcurrentQueriesGetEveryInstanceFirstEquallyOften(t *testing.T) {
	const instances, clients, each = 50, 4, 100
	f := fleet{}.start(t, instances)
	var mu sync.Mutex
	firsts := map[string]int{}
	var running sync.WaitGroup
	for range clients {
		running.Go(func() {
			for range instances * each / clients {
				first := dataOf(f.ask("web.service.muster.", dns.TypeSRV).Answer[:1])[0]
				mu.Lock()
				firsts[first]++
				mu.Unlock()
			}
		})
	}
	running.Wait()

	// The limits are at least seven standard deviations away.
	counts := slices.Sorted(maps.Values(firsts))
	if len(counts) != instances || counts[0] < 30 || counts[instances-1] > 180 {
		t.Errorf("got %v, want %d counts of about %d", counts, instances, each)
	}
}

func TestAnswerForThousandsOfInstancesFillsATCPMessage(t *testing.T) {
	f := fleet{}.start(t, 5000)
	for recordType, recordBytes := range map[uint16]int{dns.TypeA: 16, dns.TypeSRV: 40} {
		reply := f.exchange("tcp", new(dns.Msg).SetQuestion("web.service.muster.", recordType))
		const headerAndQuestion = 36
		got := []any{len(reply.Answer), reply.Truncated}
		if diff := cmp.Diff([]any{(dns.MaxMsgSize - headerAndQuestion) / recordBytes, true}, got); diff != "" {
			t.Errorf("records and truncation for %s (-want +got):\n%s", dns.TypeToString[recordType], diff)
		}
	}
}

func memoryAfter(work func()) (stats runtime.MemStats) {
	work()
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return stats
}

// A query that read the instances would have to decode them again after a garbage collection.
func TestRepeatedQueryReadsNoInstances(t *testing.T) {
	const instances = 1000
	for _, kind := range fleets() {
		f := kind.start(t, instances)
		for _, q := range kind.queries {
			ask := func() { f.server.respond(t.Context(), node.Caller{}, q.packet(), false) }
			first := memoryAfter(ask)
			if got := memoryAfter(ask).Mallocs - first.Mallocs; got >= instances {
				t.Errorf("%s, %s: got %d allocations, want fewer than instances", kind.name, q.label, got)
			}
		}
	}
}

func TestMemoryIsBoundedWhateverIsAsked(t *testing.T) {
	const instances = 100
	manyTags := fleet{adapt: func(i *registry.Instance) {
		for n := range 50 {
			i.Tags = append(i.Tags, fmt.Sprint("tag", n))
		}
	}}
	f := manyTags.start(t, instances)
	before := memoryAfter(func() { f.ask("web.service.muster.", dns.TypeA) })
	after := memoryAfter(func() {
		for n := range 1000 {
			f.ask(fmt.Sprintf("%060d.web.service.muster.", n), dns.TypeA)
			f.ask(fmt.Sprintf("%060d.service.muster.", n), dns.TypeA)
			f.ask(fmt.Sprintf("tag%d.web.service.muster.", n%50), dns.TypeSRV)
			f.ask("web.service.muster.", uint16(1000+n))
		}
	})
	const want = 3 * (budgetPerService + budgetPerInstance*instances)
	if grown := int(after.HeapAlloc) - int(before.HeapAlloc); grown > want {
		t.Errorf("the heap has grown by %d bytes, want at most %d", grown, want)
	}
	f.want("red.web.service.muster. A", "NXDOMAIN, SOA muster. 5")
}
