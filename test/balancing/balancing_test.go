package balancing

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/fakeservice"
	"github.com/musterhq/muster/test/subprocess"
)

func TestMain(m *testing.M) {
	if !subprocess.RunRole(map[string]subprocess.Role{fakeservice.Role: fakeservice.Run, roleCaller: runCaller}) {
		m.Run()
	}
}

// scenario describes what happens to the servers during a measurement.
type scenario string

const (
	someSlow     scenario = "a fifth of the servers three times slower"
	changingSlow scenario = "slowness changes: each server three times slower for 5 s out of 25 s"
	oneFails     scenario = "one server fails immediately for a third of the run"
)

var scenarios = []scenario{someSlow, changingSlow, oneFails}

// period is the time that a measurement covers.
type period struct {
	Start    time.Time
	Duration time.Duration
}

// workers is how many calls a server handles concurrently. Other calls wait in a queue.
const workers = 8

// setup is the number of processes and their load.
type setup struct {
	callers, servers int
	serviceTime      time.Duration // mean
	load             float64       // share of what the servers can handle if none is slow
	warmup, duration time.Duration
}

var smallSetup = setup{
	callers: 4, servers: 5, serviceTime: 80 * time.Millisecond, load: 0.6, warmup: time.Second,
	duration: 3 * time.Second,
}

// callsPerSecond returns the rate of all callers together.
func (s setup) callsPerSecond() float64 {
	return s.load * float64(s.servers*workers) / s.serviceTime.Seconds()
}

// behavior returns the behavior of the server with a number.
func (s setup) behavior(server int, in scenario, p period) fakeservice.Behavior {
	b := fakeservice.Behavior{Latency: s.serviceTime, Exponential: true, Workers: workers}
	switch {
	case in == someSlow && server < s.servers/5:
		b.Latency *= 3
	case in == changingSlow:
		// The servers are slow one after the other, so that a fifth of them is slow at any time, also in the warm-up.
		const interval = 25 * time.Second
		offset := interval * time.Duration(server) / time.Duration(s.servers)
		b.Slow = fakeservice.Period{Start: p.Start.Add(-offset - interval), Length: interval / 5, Every: interval}
	case in == oneFails && server == 0:
		b.Failing = fakeservice.Period{Start: p.Start.Add(p.Duration / 3), Length: p.Duration / 3}
	}
	return b
}

// measurement is the result of a strategy in a scenario.
type measurement struct {
	strategy       string
	calls          int
	p50, p99, p999 time.Duration
	failed         float64 // share of all calls
	cpu            float64 // used share of the CPU time of this machine
}

// measure runs a strategy in a scenario with new processes.
func (s setup) measure(t testing.TB, strategy string, in scenario) measurement {
	t.Helper()
	var servers []*fakeservice.Instance
	var callers []*subprocess.Process
	for range s.servers {
		servers = append(servers, fakeservice.Start(t, fakeservice.Config{}))
	}
	for range s.callers {
		callers = append(callers, subprocess.Start(t, roleCaller))
	}
	var instances []registry.Instance
	for i, server := range servers {
		address := netip.MustParseAddrPort(server.Address)
		instances = append(instances, registry.Instance{
			Service: service, ID: fmt.Sprintf("w%02d", i), Address: address.Addr().String(), Port: int(address.Port()),
			Weight: registry.DefaultWeight, Status: registry.Healthy,
		})
	}
	for _, p := range callers {
		must(t, p.Receive(new(string)))
	}
	p := period{time.Now().Add(200*time.Millisecond + s.warmup), s.duration}
	for i, server := range servers {
		must(t, server.SetBehavior(s.behavior(i, in, p)))
	}
	for _, caller := range callers {
		must(t, caller.Send(callerConfig{strategy, instances, s.callsPerSecond() / float64(s.callers), s.warmup, p}))
	}
	time.Sleep(time.Until(p.Start))
	busyBefore, totalBefore := cpuTicks(t)
	time.Sleep(p.Duration)
	busy, total := cpuTicks(t)

	var all calls
	for _, caller := range callers {
		var c calls
		must(t, caller.Receive(&c))
		all.Latencies, all.Failed = append(all.Latencies, c.Latencies...), all.Failed+c.Failed
		must(t, caller.Stop())
	}
	for _, server := range servers {
		must(t, server.Terminate())
	}
	slices.Sort(all.Latencies)
	n := len(all.Latencies) + all.Failed
	return measurement{
		strategy: strategy, calls: n, failed: float64(all.Failed) / float64(max(1, n)),
		p50: quantile(all.Latencies, 0.5), p99: quantile(all.Latencies, 0.99), p999: quantile(all.Latencies, 0.999),
		cpu: float64(busy-busyBefore) / float64(max(1, total-totalBefore)),
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func quantile(sorted []time.Duration, q float64) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[min(len(sorted)-1, int(q*float64(len(sorted))))]
}

// cpuTicks returns the CPU time of this machine since its start, in ticks of the kernel.
func cpuTicks(t testing.TB) (busy, total uint64) {
	t.Helper()
	stat, err := os.ReadFile("/proc/stat")
	must(t, err)
	var user, nice, system, idle, ioWait, irq, softIRQ, steal uint64
	_, err = fmt.Sscanf(string(stat), "cpu %d %d %d %d %d %d %d %d", &user, &nice, &system, &idle, &ioWait, &irq,
		&softIRQ, &steal)
	must(t, err)
	busy = user + nice + system + irq + softIRQ + steal
	return busy, busy + idle + ioWait
}

// table formats measurements as a Markdown table for the documentation.
func table(s scenario, rows ...measurement) string {
	var b strings.Builder
	fmt.Fprintf(&b, "\n%s\n\n", strings.ToUpper(string(s)[:1])+string(s)[1:])
	fmt.Fprintln(&b, "| strategy | p50 ms | p99 ms | p99.9 ms | failed % | calls | CPU % |")
	fmt.Fprintln(&b, "|---|--:|--:|--:|--:|--:|--:|")
	for _, m := range rows {
		fmt.Fprintf(&b, "| `%s` | %d | %d | %d | %.2f | %d | %.0f |\n", m.strategy,
			m.p50.Milliseconds(), m.p99.Milliseconds(), m.p999.Milliseconds(), 100*m.failed, m.calls, 100*m.cpu)
	}
	return b.String()
}

func BenchmarkAllStrategies(b *testing.B) {
	seconds := testutil.EnvNumber(b, "MUSTER_BALANCING", 0)
	if seconds == 0 {
		b.Skip("NOT RUN: run scripts/long.sh balancing")
	}
	selected, err := selectStrategies(os.Getenv("MUSTER_BALANCING_ONLY"))
	if err != nil {
		b.Fatalf("MUSTER_BALANCING_ONLY: %v", err)
	}
	// Calls take long, so that a machine with two cores can keep 20 servers busy.
	full := setup{callers: 20, servers: 20, serviceTime: 100 * time.Millisecond, load: 0.7,
		warmup: 2 * time.Second, duration: time.Duration(seconds) * time.Second}
	b.Logf("%d callers, %.0f calls per second; %d servers with %d workers each, exponential service time with mean "+
		"%s; %s per strategy",
		full.callers, full.callsPerSecond(), full.servers, workers, full.serviceTime, full.duration)
	for _, s := range scenarios {
		if len(selected[s]) == 0 {
			continue
		}
		b.Run(string(s), func(b *testing.B) {
			setup := full
			if s == oneFails {
				setup.duration = max(setup.duration, time.Minute) // Each caller has to detect the failure by itself.
			}
			var rows []measurement
			results := map[string]measurement{}
			for _, strategy := range selected[s] {
				m := setup.measure(b, strategy, s)
				rows, results[strategy] = append(rows, m), m
			}
			fmt.Print(table(s, rows...)) // without the indentation of b.Log
			adaptive, least := results["adaptive"], results["least-connections"]
			if s == changingSlow && adaptive.calls > 0 && least.calls > 0 && adaptive.p99 > least.p99*4/5 {
				b.Errorf("the p99 of adaptive is %s, more than 80%% of the %s of least-connections",
					adaptive.p99, least.p99)
			}
			if s == oneFails && adaptive.failed >= 0.001 {
				b.Errorf("%.2f%% of the calls failed with adaptive, want less than 0.1%%", 100*adaptive.failed)
			}
		})
	}
}

// selectStrategies parses a selection such as "changes: adaptive, least-connections; fails: adaptive". Each part has a
// word from the names of scenarios, and the strategies to run in them. No strategy means all, and an empty selection
// means everything.
func selectStrategies(selection string) (map[scenario][]string, error) {
	selected := map[scenario][]string{}
	for part := range strings.SplitSeq(selection, ";") {
		word, list, _ := strings.Cut(part, ":")
		strategies := strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })
		for _, s := range strategies {
			if !slices.Contains(lb.Strategies(), s) {
				return nil, fmt.Errorf("unknown strategy %q; there are %q", s, lb.Strategies())
			}
		}
		if len(strategies) == 0 {
			strategies = lb.Strategies()
		}
		found := false
		for _, s := range scenarios {
			if strings.Contains(string(s), strings.TrimSpace(word)) {
				selected[s] = append(selected[s], strategies...)
				found = true
			}
		}
		if !found {
			return nil, fmt.Errorf("no scenario has %q in its name; there are %q", word, scenarios)
		}
	}
	return selected, nil
}

func TestSelectStrategies(t *testing.T) {
	for _, test := range []struct {
		selection string
		scenario  scenario
		want      []string
	}{
		{"", oneFails, lb.Strategies()},
		{"changes", changingSlow, lb.Strategies()},
		{"changes", someSlow, nil},
		{"changes: adaptive, least-connections", changingSlow, []string{"adaptive", "least-connections"}},
		{"changes: adaptive, least-connections; fails: adaptive", oneFails, []string{"adaptive"}},
		{"fails: adaptive; fails: least-connections", oneFails, []string{"adaptive", "least-connections"}},
		{": adaptive", oneFails, []string{"adaptive"}},
	} {
		selected, err := selectStrategies(test.selection)
		if got := selected[test.scenario]; err != nil || !slices.Equal(got, test.want) {
			t.Errorf("%q selects %q for %q, want %q; error: %v", test.selection, got, test.scenario, test.want, err)
		}
	}
	for _, selection := range []string{"nothing", "fails: unknown"} {
		if _, err := selectStrategies(selection); err == nil {
			t.Errorf("%q is accepted, want an error", selection)
		}
	}
}

// A server that fails immediately has no calls in flight, so least-connections sends it more calls than other servers.
func BenchmarkAdaptiveAvoidsFailingServer(b *testing.B) {
	for b.Loop() {
		least, adaptive := smallSetup.measure(b, "least-connections", oneFails),
			smallSetup.measure(b, "adaptive", oneFails)
		b.Log(table(oneFails, least, adaptive))
		if least.failed == 0 {
			b.Error("no call failed with least-connections, so no server failed")
		}
		if adaptive.failed >= least.failed/2 {
			b.Errorf("%.2f%% of the calls failed with adaptive, want less than half of the %.2f%% with "+
				"least-connections", 100*adaptive.failed, 100*least.failed)
		}
	}
}

// A slow server can't handle as many calls as the others, so with round robin its queue grows.
func BenchmarkAdaptiveSendsFewerCallsToSlowServer(b *testing.B) {
	for b.Loop() {
		roundRobin, adaptive := smallSetup.measure(b, "round-robin", someSlow),
			smallSetup.measure(b, "adaptive", someSlow)
		b.Log(table(someSlow, roundRobin, adaptive))
		if adaptive.p99 >= roundRobin.p99 || adaptive.failed > 0 {
			b.Errorf("adaptive has a p99 of %s and %.2f%% failed calls, want less than the %s of round-robin and none",
				adaptive.p99, 100*adaptive.failed, roundRobin.p99)
		}
	}
}
