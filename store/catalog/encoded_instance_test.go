package catalog_test

import (
	"maps"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"weak"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/codec"
)

// withPorts returns the next state, in which numbered instances have a port. Port 0 deregisters an instance.
func withPorts(t *testing.T, s *catalog.State, ports map[int]int) *catalog.State {
	t.Helper()
	txn := s.Txn()
	for n, port := range ports {
		i := registered(n)
		i.Port = port
		var op operation.Operation = operation.Register{Instance: i}
		if port == 0 {
			op = operation.Deregister{Service: i.Service, ID: i.ID}
		}
		if _, err := txn.Apply(s.Index()+1, op); err != nil {
			t.Error(err)
		}
	}
	return txn.Commit()
}

func samePort(instances, port int) map[int]int {
	ports := map[int]int{}
	for n := range instances {
		ports[n] = port
	}
	return ports
}

func instancesOf(s *catalog.State) []*registry.Instance {
	return slices.Collect(s.Service("payments").Instances())
}

func TestNextVersionDecodesOnlyChangedInstances(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	old := withPorts(t, catalog.NewState(), map[int]int{1: 80, 2: 80, 3: 80, 5: 80})
	before := instancesOf(old)
	after := instancesOf(withPorts(t, old, map[int]int{1: 0, 3: 81, 4: 82}))
	if len(after) != 4 || after[0] != before[1] || after[1].Port != 81 || after[2].Port != 82 || after[3] != before[3] {
		t.Errorf("got %v after %v, want the same pointers for 2 and 5, and new ports for 3 and 4", after, before)
	}
	if again := instancesOf(old); !slices.Equal(again, before) {
		t.Errorf("the old version has %v, want still %v", again, before)
	}
}

func TestStateKeepsNoDecodedInstances(t *testing.T) {
	s := withPorts(t, catalog.NewState(), samePort(3, 80))
	decoded := weak.Make(instancesOf(s)[0])
	runtime.GC()
	runtime.GC() // The first one may have begun before the read.
	if decoded.Value() != nil {
		t.Error("a decoded instance is in memory after a garbage collection, want only its record")
	}
	if got := len(instancesOf(s)); got != 3 {
		t.Errorf("got %d instances after the garbage collection, want 3", got)
	}
}

// The race detector finds a transaction that writes to the state from which it began.
func TestTransactionsOnOneStateAreIndependent(t *testing.T) {
	const instances = 500 // A tree has several levels.
	base := withPorts(t, catalog.NewState(), samePort(instances, 80))
	var running sync.WaitGroup
	for port := range 4 {
		running.Go(func() {
			ports := samePort(instances, port)
			maps.DeleteFunc(ports, func(n, _ int) bool { return n%3 == 0 })
			for _, s := range []*catalog.State{withPorts(t, base, ports), base} {
				var hash codec.Hash
				for _, i := range instancesOf(s) {
					hash.Add(i)
				}
				if want := catalog.InstanceTable(s).Hash(); hash != want {
					t.Errorf("the instances at index %d have the hash %s, want that of the table, %s",
						s.Index(), hash, want)
				}
			}
		})
	}
	running.Wait()
}

func TestSummaryIsKeptUntilServiceChanges(t *testing.T) {
	calls := 0
	count := func(s *catalog.Service) int {
		calls++
		return s.Len()
	}
	one := withPorts(t, catalog.NewState(), samePort(1, 80))
	two := withPorts(t, one, samePort(2, 80))
	for _, s := range []*catalog.State{one, one, two, two} {
		if got := catalog.Summary(s.Service("payments"), count); got != s.Len() {
			t.Errorf("the summary is %d, want %d", got, s.Len())
		}
	}
	if calls != 2 {
		t.Errorf("got %d calls, want one for each version", calls)
	}
}
