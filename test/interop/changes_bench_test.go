package interop

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"text/tabwriter"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

const (
	changeRounds = 50                    // each has four changes
	changePause  = 25 * time.Millisecond // in which all followers finish their work for a change

	maxChangeGrowth = 3 // of the CPU time for a change, from 3 to 2,000 instances
	maxMemoryGrowth = 2 // of the proxy's memory, from the state at rest to its peak during an update
)

// changingService is the service backend at a node of its own. Its instances have leases, three zones, and two
// versions with a split. One server answers for all of them, both HTTP/1 and gRPC.
type changingService struct {
	node string
	port int
	size int
}

func startChangingService(b *testing.B, size int) changingService {
	listener, err := net.Listen("tcp", ":0") // The network namespace has only loopback addresses.
	must(b, err)
	grpcServer := grpc.NewServer()
	healthpb.RegisterHealthServer(grpcServer, health.NewServer())
	server := &http.Server{Protocols: &http.Protocols{}}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 2 {
			grpcServer.ServeHTTP(w, r)
		}
	})
	go func() { _ = server.Serve(listener) }()
	b.Cleanup(func() { _ = server.Close() })

	s := changingService{startRegistryWith(b, "", nil)[0], listener.Addr().(*net.TCPAddr).Port, size}
	var operations []string
	for n := range size {
		operations = append(operations, s.register(fmt.Sprint("i", n), n))
	}
	testcluster.Batch(b, s.node, operations)
	response, err := testcluster.Do(b.Context(), http.MethodPut, s.node+api.PathPolicy("backend"),
		`{"split": {"v1": 25}}`)
	if err != nil || response.Status != http.StatusOK {
		b.Fatalf("set the policy: %d %s %v", response.Status, response.Body, err)
	}
	return s
}

func hostNumber(n int) string { return fmt.Sprintf("127.1.%d.%d", n/250, 1+n%250) }

// register returns the operation that registers an instance on the host with a number.
func (s changingService) register(id string, host int) string {
	return fmt.Sprintf(`{"register": {"service": "backend", "id": %q, "address": %q, "port": %d, "zone": "z%d",
		"tags": ["prod"], "metadata": {"version": "v%d"}, "lease": {"ttl": "1h"}}}`,
		id, hostNumber(host), s.port, host%3, host%2)
}

// change is the same change for a node and for the runtime API of HAProxy.
type change struct{ operation, haproxy string }

// lifeOf returns the changes of an additional instance: it registers, fails, recovers and deregisters.
func (s changingService) lifeOf(round int) []change {
	id, host := fmt.Sprintf("i%d-new", round*s.size/changeRounds), s.size+round
	name := fmt.Sprintf(`"service": "backend", "id": %q`, id)
	server := "server instances/" + id
	return []change{
		{s.register(id, host), fmt.Sprintf("add %s %s:%d; enable %[1]s", server, hostNumber(host), s.port)},
		{`{"health": {` + name + `, "status": "unhealthy"}}`, "disable " + server},
		{`{"health": {` + name + `, "status": "healthy"}}`, "enable " + server},
		{`{"deregister": {` + name + `}}`, fmt.Sprintf("disable %s; shutdown sessions %[1]s; del %[1]s", server)},
	}
}

// follower is a process that follows the changes of the service, and uses it for each request.
type follower struct {
	*process
	caller
	name string
}

func (f *follower) use(b *testing.B) error {
	return f.call(b.Context(), http.MethodGet, "backend", "/", nil, new(bytes.Buffer))
}

func (s changingService) startFollower(b *testing.B, name, program string, args ...string) *follower {
	address := testutil.FreeAddress(b)
	p := startProcess(b, nil, program, append(args, "--addr", s.node, "--listen", address)...)
	return awaitFollower(b, name, p, address)
}

func awaitFollower(b *testing.B, name string, p *process, address string) *follower {
	f := &follower{p, newCaller(b, address, 1), name}
	testutil.Eventually(b, timeout, func() error { return f.use(b) })
	return f
}

// startHAProxy returns HAProxy, and a function that sends commands to its runtime API.
func (s changingService) startHAProxy(b *testing.B) (*follower, func(commands string)) {
	address, admin := testutil.FreeAddress(b), testutil.FreeAddress(b)
	config := fmt.Appendf(nil, `
global
  maxconn 400
  stats socket ipv4@%s level admin
defaults
  mode http
  timeout connect 5s
  timeout client 90s
  timeout server 90s
listen instances
  bind %s
  balance roundrobin
`, admin, address)
	for n := range s.size {
		config = fmt.Appendf(config, "  server i%d %s:%d\n", n, hostNumber(n), s.port)
	}
	file := filepath.Join(b.TempDir(), "haproxy.cfg")
	testutil.WriteFile(b, file, string(config))
	p := startProcess(b, nil, "haproxy", "-db", "-f", file)
	return awaitFollower(b, "HAProxy", p, address), func(commands string) {
		conn, err := net.Dial("tcp", admin)
		must(b, err)
		defer func() { _ = conn.Close() }()
		_, err = fmt.Fprintln(conn, commands)
		must(b, err)
		_, err = io.Copy(io.Discard, conn)
		must(b, err)
	}
}

// BenchmarkProxyChanges measures the CPU time that one change of an instance costs a proxy or a program with the SDK,
// for several sizes of the service. Run it with -benchtime 1x. The variable BASELINE can name another build of muster
// to compare with.
func BenchmarkProxyChanges(b *testing.B) {
	sdk := filepath.Join(b.TempDir(), "sdkcaller")
	if output, err := exec.CommandContext(b.Context(), "go", "build", "-buildvcs=false", "-o", sdk, "./sdkcaller").
		CombinedOutput(); err != nil {
		b.Fatalf("build the SDK's caller: %v\n%s", err, output)
	}
	var sizes []int
	var names []string
	costs := map[string]map[int]time.Duration{} // by the name of the follower and the size
	for _, size := range []int{3, 30, 2000, 10_000} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			sizes = append(sizes, size)
			followers, perChange := measureChanges(b, startChangingService(b, size), sdk)
			for n, f := range followers {
				if costs[f.name] == nil {
					names = append(names, f.name)
					costs[f.name] = map[int]time.Duration{}
				}
				costs[f.name][size] = perChange[n]
			}
		})
	}

	fmt.Printf("\nCPU time for a change, and its ratio to the smallest service: means of %d changes\n\n",
		4*changeRounds)
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 3, ' ', 0)
	for _, size := range sizes {
		fmt.Fprintf(table, "\t%d instances", size)
	}
	for _, name := range names {
		fmt.Fprint(table, "\n", name)
		for _, size := range sizes {
			cost := costs[name][size]
			fmt.Fprintf(table, "\t%d µs (%.1f)", cost.Microseconds(), float64(cost)/float64(costs[name][sizes[0]]))
		}
	}
	fmt.Fprint(table, "\n\n")
	must(b, table.Flush())
	if proxy := costs["Muster"]; proxy[3] > 0 && proxy[2000] > maxChangeGrowth*proxy[3] {
		b.Errorf("a change costs the proxy %v among 2,000 instances and %v among 3, want at most %d times as much",
			proxy[2000], proxy[3], maxChangeGrowth)
	}
}

// measureChanges starts the followers of a service, and returns the CPU time of each for a change. Each change is
// followed by a call, so that work that a follower postpones counts too. The time of a call without a change is
// subtracted.
func measureChanges(b *testing.B, s changingService, sdk string) (all []*follower, perChange []time.Duration) {
	proxy := []string{"proxy", "--zone=z0"}
	all = append(all, s.startFollower(b, "Muster", testcluster.Binary(b), proxy...))
	if binary := os.Getenv("BASELINE"); binary != "" {
		all = append(all, s.startFollower(b, "Muster, baseline", binary, proxy...))
	}
	for _, way := range []string{"mesh", "grpc", "watch"} {
		all = append(all, s.startFollower(b, "SDK, "+way, sdk, "--service=backend", "--way="+way))
	}
	haproxy, tellHAProxy := s.startHAProxy(b)
	all = append(all, haproxy)
	time.Sleep(time.Second + time.Duration(s.size)*time.Millisecond) // gRPC connects to all instances.

	perChange = make([]time.Duration, len(all))
	addCPUTimes := func(sign time.Duration) {
		for n, f := range all {
			perChange[n] += sign * cpuTimeOf(b, f.command.Process.Pid) / (4 * changeRounds)
		}
	}
	count := func(sign time.Duration, work func()) {
		addCPUTimes(-sign)
		work()
		addCPUTimes(sign)
	}
	callAll := func() {
		time.Sleep(changePause)
		for _, f := range all {
			must(b, f.use(b))
		}
		time.Sleep(changePause / 5) // The followers finish the call.
	}
	for round := range changeRounds {
		for _, c := range s.lifeOf(round) {
			count(+1, func() {
				testcluster.Batch(b, s.node, []string{c.operation})
				tellHAProxy(c.haproxy)
				callAll()
			})
		}
		// Not after each change: a garbage collection at every second call would always count on one side.
		for range 4 {
			count(-1, callAll)
		}
	}
	return all, perChange
}

// BenchmarkProxyUpdateMemory measures the memory of a proxy that makes calls while 200 of 5,000 instances move to other
// hosts. Run it with -benchtime 1x.
func BenchmarkProxyUpdateMemory(b *testing.B) {
	const size, changes = 5000, 200
	s := startChangingService(b, size)
	proxy := s.startFollower(b, "Muster", testcluster.Binary(b), "proxy")
	for range changes {
		must(b, proxy.use(b))
	}
	atRest := statusMiB(b, proxy.process, "VmRSS")
	for n := range changes {
		testcluster.Batch(b, s.node, []string{s.register(fmt.Sprint("i", n), size+n)})
		time.Sleep(changePause)
		must(b, proxy.use(b))
	}
	peak := statusMiB(b, proxy.process, "VmHWM")
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(atRest, "MiB-at-rest")
	b.ReportMetric(peak, "MiB-at-peak")
	if peak > maxMemoryGrowth*atRest {
		b.Errorf("the proxy needs %.0f MiB during the update and %.0f MiB at rest, want at most %d times as much",
			peak, atRest, maxMemoryGrowth)
	}
}

// statusMiB returns a field of /proc/PID/status.
func statusMiB(b *testing.B, p *process, field string) float64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.command.Process.Pid))
	must(b, err)
	_, rest, _ := strings.Cut(string(status), field+":")
	var kib float64
	_, err = fmt.Sscan(rest, &kib)
	must(b, err)
	return kib / 1024
}
