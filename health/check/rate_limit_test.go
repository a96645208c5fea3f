package check

import (
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

const busyAddress, otherAddress = "10.0.0.1", "10.0.0.2"

// admitted does for fake probers what [probe.Prober] does before it connects. It ignores addresses that are names.
func admitted(t probe.Target) bool {
	a, err := netip.ParseAddr(t.Address)
	return err != nil || t.Admit(netip.AddrPortFrom(a, uint16(t.Port)))
}

// registerAt registers n instances of a service at one address, each with a check that runs every second.
func registerAt(service, address string, n int) (ops []operation.Operation) {
	for k := range n {
		ops = append(ops, register(fmt.Sprint(k), func(i *registry.Instance) {
			i.Service, i.Address = service, address
			i.Checks[0].Name, i.Checks[0].Interval = fmt.Sprint(service, k), registry.Duration(time.Second)
		}))
	}
	return ops
}

func runsByService(runs []Run) map[string]int {
	counts := map[string]int{}
	for _, r := range runs {
		counts[r.Instance.Service]++
	}
	return counts
}

func TestChecksOfOneAddressAreDelayed(t *testing.T) {
	testScheduler(t, SchedulerConfig{}, func(s *schedulerTest) {
		s.apply(registerAt("many", busyAddress, 2000)...)
		probes, runs := s.after(70 * time.Second) // includes a cleanup of the idle addresses
		if n := len(probes); n < 70*targetRate || n > 71*targetRate {
			t.Errorf("%d checks in 70 s, want %d per second", n, targetRate)
		}
		checked := map[string]bool{}
		for _, r := range runs {
			checked[r.Instance.ID] = true
			if r.Result.Outcome != probe.Passed {
				t.Fatalf("a run has the result %+v, want only passed ones", r.Result)
			}
		}
		if delayed := s.scheduler.limit.delayed.Load(); len(checked) != 2000 || delayed < 2000 {
			t.Errorf("%d instances were checked, with %d delays; want all 2000, and more delays", len(checked), delayed)
		}
	})
}

func TestManyChecksOfOneServiceDoNotDelayOthers(t *testing.T) {
	testScheduler(t, SchedulerConfig{}, func(s *schedulerTest) {
		s.apply(registerAt("many", busyAddress, 5000)...)
		s.apply(registerAt("same", busyAddress, 1)...)
		s.apply(registerAt("other", otherAddress, 1)...)
		s.after(2 * time.Second)
		_, runs := s.after(10 * time.Second)
		if counts := runsByService(runs); counts["same"] != 10 || counts["other"] != 10 {
			t.Errorf("runs in 10 s: %v; want 10 of same and 10 of other", counts)
		}
	})
}

func TestDelayedChecksOfSlowAddressDoNotBlockOthers(t *testing.T) {
	testScheduler(t, SchedulerConfig{}, func(s *schedulerTest) {
		s.respond(busyAddress, probe.Timeout, 30*time.Second)
		s.apply(registerAt("many", busyAddress, 5000)...)
		s.apply(registerAt("other", otherAddress, 1)...)
		s.after(2 * time.Second)
		if _, runs := s.after(time.Minute); runsByService(runs)["other"] != 60 {
			t.Errorf("runs in a minute: %v; want 60 of other", runsByService(runs))
		}
	})
}

func TestRemovedChecksLeaveTheQueue(t *testing.T) {
	testScheduler(t, SchedulerConfig{}, func(s *schedulerTest) {
		s.apply(registerAt("many", busyAddress, 5000)...)
		s.after(2 * time.Second)
		for k := range 5000 {
			s.apply(operation.Deregister{Service: "many", ID: fmt.Sprint(k)})
		}
		s.apply(registerAt("many", busyAddress, 1)...)
		if probes, _ := s.after(time.Second); len(probes) == 0 || len(probes) > 2 {
			t.Errorf("%d runs in a second, want only those of the new check", len(probes))
		}
	})
}

func TestIdleAddressesAreForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l rateLimit
		l.tokens(netip.MustParseAddrPort("10.0.0.1:1")).Allow()
		time.Sleep(2 * time.Minute)
		l.tokens(netip.MustParseAddrPort("10.0.0.1:2")).Allow()
		if len(l.targets) != 1 {
			t.Errorf("%d addresses are kept, want 1", len(l.targets))
		}
	})
}

func TestConfirmationsAreLimited(t *testing.T) {
	runCluster(t, 1, func(c *testCluster) {
		registered := (&registry.Instance{Checks: []registry.Check{tcpCheck()}}).Normalize()
		request := probe.Target{Address: busyAddress, Port: 80, Check: registered.Checks[0]}
		outcomes := map[probe.Outcome]int{}
		for range 1000 { // Each that runs takes 1 ms.
			result, err := c.nodes["n1"].checker.HandleConfirm(c.Context(), request)
			if err != nil {
				c.Fatal(err)
			}
			outcomes[result.Result.Outcome]++
		}
		if ran := outcomes[probe.Passed]; ran < targetRate || ran > 2*targetRate || ran+outcomes[probe.Error] != 1000 {
			c.Errorf("outcomes %v; want about %d passed, and no failures", outcomes, targetRate)
		}
	})
}

func TestFailureAtBusyAddressIsConfirmed(t *testing.T) {
	runCluster(t, 3, func(c *testCluster) {
		_, _ = c.apply(append(registerAt("many", busyAddress, 1000), registerAt("payments", busyAddress, 1)...)...)
		time.Sleep(10 * time.Second)
		c.expect(registry.Healthy, 1)
		c.setResponse(func(string, string) probe.Result { return refused })
		time.Sleep(5 * time.Second)
		c.expect(registry.Unhealthy, 1)
	})
}

func TestRedirectsCountAgainstTheRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l rateLimit
		to := netip.MustParseAddrPort(busyAddress + ":80")
		l.tokens(to).AllowN(time.Now(), targetRate)
		redirected := proberFunc(func(target probe.Target) probe.Result {
			for range 6 {
				if !target.Admit(to) {
					t.Error("a check that has waited can't follow its redirects")
				}
			}
			return passed
		})
		l.probe(t.Context(), redirected, probe.Target{}, []netip.AddrPort{to})
		if got := l.tokens(to).Tokens(); got != -5 {
			t.Errorf("%v tokens after five redirects, want -5", got)
		}
	})
}
