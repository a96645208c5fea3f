package interop

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"sync"
	"testing"
	"text/tabwriter"
	"time"

	"github.com/musterhq/muster/internal/testutil"
)

const (
	// A proxy that has called largeService instances may need maxLargeServiceMemory MiB.
	largeService          = 2000
	maxLargeServiceMemory = 64

	// settleSamples is how many samples follow when all instances were called, so that the heap reaches its full size.
	settleSamples = 30
)

// BenchmarkProxyMemory compares the peak memory of muster proxy and HAProxy while they call all instances of a service.
// Run it with -benchtime 1x.
func BenchmarkProxyMemory(b *testing.B) {
	for _, size := range []int{30, largeService, 10_000} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			instances := startFleet(b, size)
			all := &comparison{b: b}
			muster := all.add("Muster")(startProxy(b, startRegistryWith(b, "", instances.addresses)))
			all.addBaseline(instances.addresses)
			all.add("HAProxy")(startHAProxyWith(b, instances.addresses))

			fmt.Printf("\nPeak private memory with %d instances\n\n", size)
			table := tabwriter.NewWriter(os.Stdout, 0, 0, 3, ' ', 0)
			for _, c := range all.contenders {
				instances.callAll(b, c)
				c.kill() // The fleet has too few files for the connections of all proxies.
				fmt.Fprintf(table, "%s\t%.1f MiB\n", c.name, c.peak)
			}
			must(b, table.Flush())
			fmt.Println()

			if size == largeService && muster.peak > maxLargeServiceMemory {
				b.Errorf("Muster needs %.1f MiB, want at most %d", muster.peak, maxLargeServiceMemory)
			}
		})
	}
}

// fleet is one HTTP server that stands in for many instances, each with a loopback address of its own.
type fleet struct {
	addresses []string

	mu     sync.Mutex
	called map[string]bool // by address
}

func startFleet(b *testing.B, size int) *fleet {
	l, err := net.Listen("tcp4", ":0") // The network namespace has only loopback.
	must(b, err)
	f := &fleet{called: map[string]bool{}}
	for n := range size {
		f.addresses = append(f.addresses, fmt.Sprintf("127.1.%d.%d:%d", n/250, 1+n%250, l.Addr().(*net.TCPAddr).Port))
	}
	server := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.called[r.Context().Value(http.LocalAddrContextKey).(net.Addr).String()] = true
	})}
	go func() { _ = server.Serve(l) }()
	b.Cleanup(func() { _ = server.Close() })
	return f
}

// callAll puts load on a proxy until it has called each instance, and then a little longer.
func (f *fleet) callAll(b *testing.B, c *contender) {
	f.mu.Lock()
	clear(f.called)
	f.mu.Unlock()
	get := workload{name: "GET", method: http.MethodGet, path: "/"}.load(b)
	testutil.Eventually(b, timeout, get.newCaller(c))
	for start := time.Now(); f.notCalled() > 0; c.sample(b, get) {
		if time.Since(start) > timeout {
			b.Fatalf("%s has not called %d instances after %v", c.name, f.notCalled(), timeout)
		}
	}
	for range settleSamples {
		c.sample(b, get)
	}
}

func (f *fleet) notCalled() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.addresses) - len(f.called)
}
