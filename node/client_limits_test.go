package node_test

import (
	"context"
	"errors"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
)

func TestSlowFiltersDelayOnlyTheirClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newCluster(t).leader.Node
		greedy := node.Caller{Address: "127.0.0.9"}
		var filters sync.WaitGroup
		defer filters.Wait()
		for range runtime.GOMAXPROCS(0) {
			filters.Go(func() {
				err := n.Compute(t.Context(), greedy, func(ctx context.Context) error {
					<-ctx.Done()
					return context.Cause(ctx)
				})
				if !errors.Is(err, api.ErrRateLimited) || !strings.Contains(err.Error(), "limit=filter_time") {
					t.Errorf("a filter without an end: %v, want the limit filter_time", err)
				}
			})
		}
		synctest.Wait()
		time.Sleep(time.Second)
		heartbeats, _ := n.Admit(greedy, 0, true)
		for _, c := range []struct {
			name   string
			caller node.Caller
			filter string
			wait   time.Duration
		}{
			{"another client", node.Caller{Address: "127.0.0.1"}, "port == 1", 0},
			{"heartbeats of the same client", heartbeats, "port == 2", 0},
			{"a filter that was compiled before", greedy, "port == 1", 0},
			{"the same client", greedy, "port == 3", 4 * time.Second},
		} {
			start := time.Now()
			if _, err := n.CompileFilter(t.Context(), c.caller, c.filter); err != nil ||
				time.Since(start) != c.wait {
				t.Errorf("%s: %v after %s, want success after %s", c.name, err, time.Since(start), c.wait)
			}
		}
	})
}

func TestFullRegistryRefusesOnlyGrowth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := memlog.New("c1")
		defer log.Close()
		leader := log.Join("n1", "", func(c *node.Config) { c.Memory = 1 << 20 })
		follower := log.Join("n2", "", func(c *node.Config) { c.Memory = 512 << 10 })
		try := func(m *memlog.Member, op operation.Operation) error {
			_, err := m.Node.Write(t.Context(), node.Caller{}, node.WriteRequest{Operations: []operation.Operation{op}})
			return err
		}
		register := func(id int, metadata string) operation.Operation {
			i := registry.Instance{Service: "web", ID: strconv.Itoa(id), Address: "127.0.0.1", Port: 80}
			i.Metadata = map[string]string{"k": metadata}
			return operation.Register{Instance: i}
		}
		report := func(id, bytes int) operation.Operation {
			report := registry.Report{Status: registry.Unhealthy, Output: strings.Repeat("x", bytes)}
			return operation.ReportHealth{Service: "web", ID: strconv.Itoa(id), Report: report}
		}
		size := func() int { return follower.Machine.Catalog().State().Size() }

		count := 0
		for ; count < 10_000 && try(follower, register(count, "a")) == nil; count++ {
		}
		if size() < 256<<10 || size() > 257<<10 {
			t.Fatalf("the registry has %d bytes, want a quarter of the leader's memory", size())
		}
		for _, m := range []*memlog.Member{leader, follower} {
			for _, op := range []operation.Operation{register(count, "a"), register(0, strings.Repeat("a", 500))} {
				if err := try(m, op); !errors.Is(err, fault.ErrOverloaded) ||
					!strings.Contains(err.Error(), "limit=state") {
					t.Errorf("growth at %s: %v, want the limit state", m.Node.Name(), err)
				}
			}
			if err := errors.Join(try(m, register(0, "b")), try(m, report(0, 4_000))); err != nil {
				t.Errorf("a replacement and a health change at %s: %v", m.Node.Name(), err)
			}
		}
		for id := range count {
			if try(follower, report(id, 4_000)) != nil && try(follower, report(id, 100)) != nil {
				t.Fatal("a health change with a short output was refused")
			}
		}
		if size() > 512<<10 {
			t.Errorf("outputs have let the registry grow to %d bytes", size())
		}
		for id := range count {
			write(t, follower, 0, operation.Deregister{Service: "web", ID: strconv.Itoa(id)})
		}
		if got := size(); got != 0 || try(follower, register(0, "a")) != nil {
			t.Errorf("the empty registry has %d bytes, or refuses a registration", got)
		}
	})
}
