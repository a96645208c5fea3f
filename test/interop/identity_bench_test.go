package interop

import (
	"bytes"
	"fmt"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

// callPath is a way from a caller to an instance, with the processes whose CPU time counts.
type callPath struct {
	name string
	call func() error
	pids []int

	cpu   time.Duration
	calls atomic.Int64
}

func (p *callPath) microseconds() float64 {
	return float64(p.cpu.Microseconds()) / float64(p.calls.Load())
}

func (p *callPath) sample(b *testing.B) {
	for _, pid := range p.pids {
		p.cpu -= cpuTimeOf(b, pid)
	}
	var running sync.WaitGroup
	end := time.Now().Add(benchSample)
	for range benchConnections {
		running.Go(func() {
			for ; time.Now().Before(end) && !b.Failed(); p.calls.Add(1) {
				if err := p.call(); err != nil {
					b.Errorf("%s: %v", p.name, err)
				}
			}
		})
	}
	running.Wait()
	for _, pid := range p.pids {
		p.cpu += cpuTimeOf(b, pid)
	}
}

// comparePaths lets the paths alternate. It returns the CPU time of the second one as a multiple of that of the first.
func comparePaths(b *testing.B, paths ...*callPath) float64 {
	for _, p := range paths { // This opens the connections.
		testutil.Eventually(b, timeout, p.call)
		(&callPath{name: p.name, call: p.call}).sample(b)
	}
	for range benchRounds {
		for _, p := range paths {
			p.sample(b)
		}
	}
	for _, p := range paths {
		fmt.Printf("%-55s %5.0f µs (%.2f)\n", p.name, p.microseconds(), p.microseconds()/paths[0].microseconds())
	}
	return paths[1].microseconds() / paths[0].microseconds()
}

// BenchmarkMutualTLS measures the CPU time of a small POST, for both sides together. Run it with -benchtime 1x.
func BenchmarkMutualTLS(b *testing.B) {
	s := startSecureSystem(b, 1)
	s.serve("plain", registry.CheckHTTP, false)
	s.serve("payments", registry.CheckHTTP, true)
	s.enforce("payments", "shop")
	sdk := func(name, service string, options ...mesh.Option) *callPath {
		c := s.httpClient(s.client("shop", service != "plain"), options...)
		return &callPath{
			name: name, call: func() error { return postSecret(c, "http://"+service+"/") }, pids: []int{os.Getpid()},
		}
	}
	if ratio := comparePaths(b, sdk("SDK, open connections, plain", "plain"),
		sdk("SDK, open connections, mutual TLS", "payments")); ratio > 1.25 {
		b.Errorf("mutual TLS needs %.2f times the CPU time, want at most 1.25", ratio)
	}
	noReuse := mesh.WithBase(&http.Transport{DisableKeepAlives: true})
	comparePaths(b, sdk("SDK, a connection for each call, plain", "plain", noReuse),
		sdk("SDK, a connection for each call, mutual TLS", "payments", noReuse))

	w := workload{"", http.MethodPost, "/", []byte(secret), []byte(secret)}
	backend := startBackend(b, []workload{w})
	through := func(name, address string, first, second *process) *callPath {
		c := newCaller(b, address, benchConnections)
		call := func() error { return c.call(b.Context(), w.method, "backend", w.path, w.body, new(bytes.Buffer)) }
		return &callPath{name: name, call: call, pids: []int{first.command.Process.Pid, second.command.Process.Pid}}
	}
	forward := s.start("backend",
		fmt.Sprintf("run backend --port %d --allow-plain --forward %s", testutil.FreePorts(b, 0), backend))
	plain, secure, outer, inner := testutil.FreeAddress(b), testutil.FreeAddress(b), testutil.FreeAddress(b),
		testutil.FreeAddress(b)
	comparePaths(b,
		through("proxy and --forward, plain", plain, s.start("shop", "proxy --listen "+plain), forward),
		through("proxy and --forward, mutual TLS", secure,
			s.start("shop", "proxy --identity shop --listen "+secure), forward),
		through("HAProxy for HTTP and HAProxy for TCP, mutual TLS", outer,
			s.startHAProxy("shop",
				"mode http\n http-reuse always\n bind "+outer+"\n server s "+inner+" verifyhost backend"),
			s.startHAProxy("backend", "mode tcp\n server s "+backend+"\n bind "+inner)),
	)

	dialer, err := mesh.NewDialer(s.client("shop", true))
	must(b, err)
	defer dialer.Close()
	conn, err := dialer.DialService(b.Context(), "payments")
	must(b, err)
	start := time.Now()
	must(b, s.operator("allow payments shop --remove"))
	_, _ = conn.Read(make([]byte, 1))
	fmt.Printf("'muster allow --remove' has closed a connection within %s\n", time.Since(start).Round(time.Millisecond))
}

// startHAProxy adds mutual TLS with an identity to the last line of a section.
func (s *secureSystem) startHAProxy(name, section string) *process {
	dir := s.files(name)
	testutil.Concatenate(s.t, dir+"/pair.pem", dir+"/tls.crt", dir+"/tls.key")
	testutil.WriteFile(s.t, dir+"/haproxy.cfg", fmt.Sprintf(`global
 maxconn 400
listen only
 timeout connect 5s
 timeout client 90s
 timeout server 90s
 %s ssl verify required crt %s/pair.pem ca-file %[2]s/ca.crt
`, section, dir))
	return startProcess(s.t, nil, "haproxy", "-db", "-f", dir+"/haproxy.cfg")
}
