package interop

import (
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/musterhq/muster/internal/testutil"
)

// load is a kind of call, which a number of callers repeat without a pause.
type load struct {
	name    string
	callers int

	// newCaller returns the function with which one caller makes a call. That fails if the response is wrong.
	newCaller func(*contender) (call func() error)
}

// contender is a proxy in front of the backends.
type contender struct {
	*process
	caller
	name string
	cpu  map[string]float64 // µs for a call, as the mean of all rounds, by the name of the load
	time map[string]float64 // like cpu, but from the start of a call to its end
	peak float64            // the largest private memory after a sample, in MiB
}

// comparison measures proxies side by side. They alternate, so that a change of the machine's speed affects all.
type comparison struct {
	b          *testing.B
	contenders []*contender
}

// add returns a function that takes the results of starting a proxy.
func (all *comparison) add(name string) func(p *process, address string) *contender {
	return func(p *process, address string) *contender {
		c := &contender{
			process: p,
			caller:  newCaller(all.b, address, benchConnections),
			name:    name,
			cpu:     map[string]float64{},
			time:    map[string]float64{},
		}
		all.contenders = append(all.contenders, c)
		return c
	}
}

// addBaseline adds the build of muster that the variable BASELINE names, if any. It gets a registry of its own version,
// in case the API has changed since.
func (all *comparison) addBaseline(backends []string) {
	if binary := os.Getenv("BASELINE"); binary != "" {
		all.add("Muster, baseline")(startProxyOf(all.b, binary, startRegistryWith(all.b, binary, backends)))
	}
}

// run measures each proxy under each load.
func (all *comparison) run(loads []load) {
	for _, c := range all.contenders {
		testutil.Eventually(all.b, timeout, loads[0].newCaller(c))
	}
	for round := range 1 + benchRounds {
		for _, l := range loads {
			for sample := range all.contenders {
				c := all.contenders[(round+sample)%len(all.contenders)]
				cpu, duration := c.sample(all.b, l)
				if round > 0 { // The first round opens the connections and grows the heaps.
					c.cpu[l.name] += cpu / benchRounds
					c.time[l.name] += duration / benchRounds
				}
			}
		}
	}
}

func (all *comparison) print(loads []load, traefik *contender) {
	fmt.Printf("\nCPU time for a call (its ratio to Traefik's), and its duration: means of %d rounds\n\n", benchRounds)
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 3, ' ', 0)
	for _, l := range loads {
		fmt.Fprintf(table, "\t%s", l.name)
	}
	fmt.Fprintln(table, "\tprivate memory")
	for _, c := range all.contenders {
		fmt.Fprint(table, c.name)
		for _, l := range loads {
			fmt.Fprintf(table, "\t%.0f µs (%.2f), %.2f ms", c.cpu[l.name], c.ratio(traefik, l), c.time[l.name]/1000)
		}
		fmt.Fprintf(table, "\t%.1f MiB\n", c.peak)
	}
	must(all.b, table.Flush())
	fmt.Println()
}

// sample puts a load on the proxy for [benchSample]. It returns the proxy's CPU time for a call and the duration of a
// call, in µs.
func (c *contender) sample(b *testing.B, l load) (cpu, duration float64) {
	var calls atomic.Int64
	var running sync.WaitGroup
	pid := c.command.Process.Pid
	cpuBefore, start := cpuTimeOf(b, pid), time.Now()
	for range l.callers {
		running.Go(func() {
			for call := l.newCaller(c); time.Since(start) < benchSample; calls.Add(1) {
				if err := call(); err != nil {
					b.Errorf("%s, %s: %v", c.name, l.name, err)
					return
				}
			}
		})
	}
	running.Wait()
	if b.Failed() {
		b.FailNow()
	}
	perCall := func(total time.Duration) float64 { return float64(total.Microseconds()) / float64(calls.Load()) }
	cpu = perCall(cpuTimeOf(b, pid) - cpuBefore)
	duration = perCall(time.Since(start) * time.Duration(l.callers))
	c.peak = max(c.peak, c.privateMemory(b))
	return cpu, duration
}

func (c *contender) ratio(other *contender, l load) float64 { return c.cpu[l.name] / other.cpu[l.name] }
