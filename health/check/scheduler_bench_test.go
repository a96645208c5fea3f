//go:build unix

package check_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/health/check"
	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/rendezvous"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

const (
	benchInstances = 10_000
	benchNodes     = 3
	serverVariable = "MUSTER_BENCHMARK_SERVER"
)

// TestBenchmarkServer is the server process of [BenchmarkScheduler]. It listens on all loopback addresses.
func TestBenchmarkServer(t *testing.T) {
	if os.Getenv(serverVariable) == "" {
		t.Skip("part of BenchmarkScheduler")
	}
	l, err := net.Listen("tcp4", "0.0.0.0:0")
	if err != nil {
		t.Fatal(err)
	}
	handler := func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, `{"status":"up"}`) }
	server := http.Server{Handler: http.HandlerFunc(handler)}
	go func() { _ = server.Serve(l) }()
	defer server.Close()
	fmt.Println(l.Addr())
	_, _ = io.Copy(io.Discard, os.Stdin)
}

func startBenchmarkServer(b *testing.B) (port int) {
	b.Helper()
	server := exec.CommandContext(b.Context(), os.Args[0], "-test.run=^TestBenchmarkServer$", "-test.v")
	server.Env = append(os.Environ(), serverVariable+"=yes")
	out, err := server.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}
	in, err := server.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	if err := server.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		in.Close()
		_ = server.Wait()
	})
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if address, err := netip.ParseAddrPort(strings.TrimSpace(lines.Text())); err == nil {
			return int(address.Port())
		}
	}
	b.Fatal("the server process does not print its address")
	return 0
}

// BenchmarkScheduler runs 10,000 checks every 10 s, shared by three nodes in this process, and reports the CPU time of
// this process. An iteration takes 10 s, so use -benchtime 1x. The sockets in TIME_WAIT reach their number with 6x.
func BenchmarkScheduler(b *testing.B) {
	for _, kind := range []registry.CheckType{registry.CheckHTTP, registry.CheckTCP} {
		b.Run(string(kind), func(b *testing.B) { benchmarkScheduler(b, kind) })
	}
}

func benchmarkScheduler(b *testing.B, kind registry.CheckType) {
	b.Helper()
	port := startBenchmarkServer(b)
	txn := catalog.NewState().Txn()
	for k := range benchInstances {
		i := registry.Instance{
			Service: fmt.Sprint("service-", k%100), ID: fmt.Sprint("instance-", k), Port: port,
			Address: fmt.Sprintf("127.1.%d.%d", k>>8, k&255), Checks: []registry.Check{{Type: kind}},
		}
		if _, err := txn.Apply(uint64(k+1), operation.Register{Instance: i.Normalize()}); err != nil {
			b.Fatal(err)
		}
	}
	state := txn.Commit()

	var runs, failures atomic.Int64
	ctx, stop := context.WithCancel(b.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	for node := range benchNodes {
		prober := probe.New(probe.Config{Guard: probe.Guard{Loopback: true}})
		defer prober.Close()
		scheduler := check.NewScheduler(check.SchedulerConfig{
			Prober:   prober,
			Assigned: func(_, id string) bool { return int(rendezvous.Hash(id)%benchNodes) == node },
			Report: func(_ context.Context, r check.Run) {
				runs.Add(1)
				if r.Result.Outcome != probe.Passed {
					failures.Add(1)
					b.Log(time.Now().Format(time.TimeOnly), r.Instance.Address, r.Result.Output)
				}
			},
		})
		scheduler.Replaced(state)
		running.Go(func() { scheduler.Run(ctx) })
	}
	time.Sleep(15 * time.Second) // After the first runs, the rate is steady.
	runs.Store(0)
	before, start := cpuTime(b), time.Now()
	for b.Loop() {
		time.Sleep(10 * time.Second)
	}
	seconds := time.Since(start).Seconds()
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	b.ReportMetric((cpuTime(b)-before).Seconds()/seconds, "cores")
	b.ReportMetric(float64((cpuTime(b)-before).Microseconds())/float64(runs.Load()), "CPU-µs/check")
	b.ReportMetric(float64(runs.Load())/seconds, "checks/s")
	b.ReportMetric(float64(failures.Load()), "failures")
	b.ReportMetric(float64(memory.HeapInuse+memory.StackInuse)/(1<<20), "MiB")
	// The state follows the remote port, and 06 is TIME_WAIT.
	if sockets, err := os.ReadFile("/proc/net/tcp"); err == nil {
		b.ReportMetric(float64(strings.Count(string(sockets), fmt.Sprintf(":%04X 06 ", port))), "TIME_WAIT")
	}
}

func cpuTime(b *testing.B) time.Duration {
	b.Helper()
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
