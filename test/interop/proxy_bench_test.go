package interop

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

const (
	benchConnections = 32
	benchRounds      = 60
	// of one proxy with one workload; the speed of a shared machine changes within seconds
	benchSample    = 100 * time.Millisecond
	maxProxyMemory = 24 // MiB that are not shared with other processes
)

// workload is a call of the service backend, and the response that it must get.
type workload struct {
	name, method, path string
	body, response     []byte
}

// load returns the workload as a column of a comparison.
func (w workload) load(b *testing.B) load {
	return load{w.name, benchConnections, func(c *contender) func() error {
		var response bytes.Buffer
		return func() error {
			err := c.call(b.Context(), w.method, "backend", w.path, w.body, &response)
			if err == nil && !bytes.Equal(response.Bytes(), w.response) {
				err = fmt.Errorf("got %d bytes %.40q, want %d bytes %.40q", response.Len(), &response,
					len(w.response), w.response)
			}
			return err
		}
	}}
}

// BenchmarkProxy compares the CPU time and the memory of muster proxy with those of Traefik and HAProxy, for HTTP/1.
// Run it with -benchtime 1x.
func BenchmarkProxy(b *testing.B) {
	kib := bytes.Repeat([]byte("0123456789abcdef"), 64)
	workloads := []workload{
		{"small GET", http.MethodGet, "/small", nil, []byte("hello\n")},
		{"POST of 1 KiB", http.MethodPost, "/upload", kib, []byte("stored\n")},
		{"response of 1 MiB", http.MethodGet, "/large", nil, bytes.Repeat(kib, 1024)},
	}
	var loads []load
	for _, w := range workloads {
		loads = append(loads, w.load(b))
	}
	backends := []string{startBackend(b, workloads), startBackend(b, workloads)}
	nodes := startRegistryWith(b, "", backends)

	// This collector discards the spans, because there are millions.
	var exports atomic.Int64
	collector := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		exports.Add(1)
	}))
	b.Cleanup(collector.Close)

	all := &comparison{b: b}
	muster := all.add("Muster")(startProxy(b, nodes))
	all.add("Muster, all calls traced")(startProxy(b, nodes, "OTEL_EXPORTER_OTLP_ENDPOINT="+collector.URL))
	all.addBaseline(backends)
	traefik := all.add("Traefik")(startTraefikWith(b, "http", backends))
	all.add("HAProxy")(startHAProxyWith(b, backends))
	all.run(loads)
	all.print(loads, traefik)

	if exports.Load() == 0 {
		b.Error("the proxy with tracing has exported no spans")
	}
	for _, l := range loads {
		if ratio := muster.ratio(traefik, l); ratio > 1 {
			b.Errorf("%s: Muster needs %.2f times the CPU time of Traefik, want at most 1", l.name, ratio)
		}
	}
	if memory := muster.peak; memory >= maxProxyMemory {
		b.Errorf("Muster needs %.1f MiB, want less than %d", memory, maxProxyMemory)
	}
}

// cpuTimeOf returns the user and system time of all threads.
// It reads the clock of clock_getcpuclockid(3); /proc has steps of 10 ms.
func cpuTimeOf(b *testing.B, pid int) time.Duration {
	var t unix.Timespec
	must(b, unix.ClockGettime(int32(^pid<<3|2), &t))
	return time.Duration(t.Nano())
}

// privateMemory returns the resident memory in MiB, without the pages of the binary, which all its processes share.
func (p *process) privateMemory(b *testing.B) float64 {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.command.Process.Pid))
	must(b, err)
	_, rest, _ := strings.Cut(string(status), "RssAnon:")
	var kib float64
	_, err = fmt.Sscan(rest, &kib)
	must(b, err)
	return kib / 1024
}

// startBackend returns the address of a server that serves the workloads, and rejects a request with a wrong body.
func startBackend(b *testing.B, workloads []workload) string {
	mux := http.NewServeMux()
	for _, w := range workloads {
		mux.HandleFunc(w.method+" "+w.path, func(response http.ResponseWriter, request *http.Request) {
			if body, err := io.ReadAll(request.Body); err != nil || !bytes.Equal(body, w.body) {
				http.Error(response, "wrong body", http.StatusBadRequest)
				return
			}
			response.Header().Set("Content-Type", "application/octet-stream")
			response.Header().Set("Content-Length", strconv.Itoa(len(w.response)))
			_, _ = response.Write(w.response)
		})
	}
	server := httptest.NewServer(mux)
	b.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// startRegistryWith starts a node and registers the backends. An empty binary means that of this source.
func startRegistryWith(b *testing.B, binary string, backends []string) (nodes []string) {
	c := testcluster.PrepareProcesses(b, 1, "--bootstrap-expect=1")
	c.Nodes[0].SetBinary(binary)
	c.Nodes[0].Start()
	c.AwaitReady()
	nodes = c.URLs()
	var operations []string
	for _, backend := range backends {
		host, port, _ := strings.Cut(backend, ":")
		operations = append(operations,
			fmt.Sprintf(`{"register": {"service": "backend", "address": %q, "port": %s}}`, host, port))
	}
	testcluster.Batch(b, nodes[0], operations)
	return nodes
}

// startTraefikWith starts Traefik without access logs, metrics and traces. scheme is http or h2c.
// It keeps 200 idle connections to each backend by default.
func startTraefikWith(b *testing.B, scheme string, backends []string) (p *process, address string) {
	address, config := testutil.FreeAddress(b), filepath.Join(b.TempDir(), "routes.yml")
	var servers []string
	for _, backend := range backends {
		servers = append(servers, fmt.Sprintf(`{url: "%s://%s"}`, scheme, backend))
	}
	testutil.WriteFile(b, config, fmt.Sprintf(`
http:
  routers:
    backend: {rule: 'Host("backend")', service: backend}
  services:
    backend:
      loadBalancer:
        servers: [%s]
`, strings.Join(servers, ", ")))
	return startProcess(b, nil, "traefik", "--entryPoints.web.address="+address, "--providers.file.filename="+config,
		"--global.checkNewVersion=false", "--global.sendAnonymousUsage=false"), address
}

// startHAProxyWith starts HAProxy as one process without logs. The options apply to the frontend and to each backend.
// Without maxconn, it sizes its tables by the limit of open files.
func startHAProxyWith(b *testing.B, backends []string, options ...string) (p *process, address string) {
	address, config := testutil.FreeAddress(b), filepath.Join(b.TempDir(), "haproxy.cfg")
	suffix := strings.Join(options, " ")
	var servers strings.Builder
	for n, backend := range backends {
		fmt.Fprintf(&servers, "  server s%d %s %s\n", n, backend, suffix)
	}
	testutil.WriteFile(b, config, fmt.Sprintf(`
global
  maxconn 400
defaults
  mode http
  timeout connect 5s
  timeout client 90s
  timeout server 90s
frontend web
  bind %s %s
  use_backend instances if { hdr(host) backend }
backend instances
  balance roundrobin
  http-reuse always
%s`, address, suffix, &servers))
	return startProcess(b, nil, "haproxy", "-db", "-f", config), address
}
