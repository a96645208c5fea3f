package interop

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

func TestTraefik(t *testing.T) {
	startDev(t)
	start(t, "traefik", "--configFile", example(t, "traefik.yml"))
	requireFollows(t, func() string { return reached(t, "127.0.0.1:8001") })
	requireFollowsRollback(t, func() string { return reached(t, "127.0.0.1:8001") })
}

func TestHAProxy(t *testing.T) {
	startDev(t)
	start(t, "haproxy", "-f", example(t, "haproxy.cfg"))
	requireFollows(t, func() string { return reached(t, "127.0.0.1:8002") })
	requireFollowsRollback(t, func() string { return reached(t, "127.0.0.1:8002") })
}

// The last instance is a case of its own for HAProxy, because the answer is then NXDOMAIN.
func TestHAProxyDropsADeregisteredInstanceWithinTwoSeconds(t *testing.T) {
	const limit = 2 * time.Second
	startDev(t)
	start(t, "haproxy", "-f", example(t, "haproxy.cfg"))
	startInstance(t, first)
	startInstance(t, second)
	await(t, "at the start", first+" "+second, func() string { return reached(t, "127.0.0.1:8002") })
	for _, step := range []struct{ deregister, want string }{{first, second}, {second, none}} {
		deregister(t, step.deregister)
		time.Sleep(limit)
		if got := reached(t, "127.0.0.1:8002"); got != step.want {
			t.Errorf("%v after the deregistration of %s: requests reached %q, want %q", limit, step.deregister,
				got, step.want)
		}
	}
}

func TestNginx(t *testing.T) {
	startDev(t)
	config := filepath.Join(t.TempDir(), "main.conf")
	testutil.WriteFile(t, config, fmt.Sprintf(`daemon off; pid nginx.pid; events {}
		http {
			access_log off;
			client_body_temp_path tmp; proxy_temp_path tmp;
			fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
			include %q;
		}`, example(t, "nginx.conf")))
	start(t, "nginx", "-p", ".", "-e", "stderr", "-c", config)
	requireFollows(t, func() string { return reached(t, "127.0.0.1:8003") })
}

func TestUnbound(t *testing.T) {
	startDev(t)
	start(t, "unbound", "-d", "-c", example(t, "unbound.conf"))
	requireResolverFollows(t, "8053")
}

func TestDnsmasq(t *testing.T) {
	startDev(t)
	start(t, "dnsmasq", "--no-daemon", "--port", "8054", "--listen-address", "127.0.0.1", "--bind-interfaces",
		"--stop-dns-rebind",
		"--conf-file="+example(t, "dnsmasq.conf"))
	requireResolverFollows(t, "8054")
}

func requireResolverFollows(t *testing.T, port string) {
	t.Helper()
	requireFollows(t, func() string {
		return agreed(func(domain string) string {
			output, err := dig(t, port, "+short", "payments.service."+domain)
			if err != nil {
				return err.Error()
			}
			return set(strings.Fields(output))
		}, "muster", "consul")
	})
}

func TestPrometheus(t *testing.T) {
	startDev(t)
	start(t, "prometheus", "--config.file", example(t, "prometheus.yml"), "--web.listen-address", "127.0.0.1:9090")
	requireFollows(t, func() string {
		return agreed(func(job string) string { return scraped(t, job) }, "muster", "consul")
	})
}

// scraped returns the healthy instances of payments that a job of Prometheus has scraped.
func scraped(t *testing.T, job string) string {
	var targets struct {
		Data struct {
			ActiveTargets []struct {
				Labels, DiscoveredLabels map[string]string
				Health                   string // of the last scrape
			}
		}
	}
	response, err := testcluster.Get(t.Context(), "http://127.0.0.1:9090/api/v1/targets")
	if err == nil {
		err = response.Decode(&targets)
	}
	if err != nil {
		return err.Error()
	}
	var ids []string
	for _, target := range targets.Data.ActiveTargets {
		healthy := target.DiscoveredLabels["__meta_muster_health"] == "healthy" ||
			target.DiscoveredLabels["__meta_consul_health"] == "passing"
		if healthy && target.Health == "up" && target.Labels["job"] == job && target.Labels["service"] == "payments" {
			ids = append(ids, target.Labels["instance"])
		}
	}
	return set(ids)
}

// The instances of payments have their addresses as ids.
const (
	first  = "127.0.0.2"
	second = "127.0.0.3"
	none   = "none"
)

// requireFollows changes the instances of payments.
// After each change, it waits until a tool uses exactly the healthy ones.
func requireFollows(t *testing.T, used func() string) {
	t.Helper()
	failing := startInstance(t, first)
	await(t, "after the first registration", first, used)
	startInstance(t, second)
	await(t, "after the second registration", first+" "+second, used)
	failing.Store(true)
	await(t, "after a failed check", second, used)
	failing.Store(false)
	await(t, "after the recovery", first+" "+second, used)
	deregister(t, second)
	await(t, "after a deregistration", first, used)
	deregister(t, first)
	await(t, "after the last deregistration", none, used)
}

// requireFollowsRollback expects that a tool stops using a rejected version.
// Call it after [requireFollows].
func requireFollowsRollback(t *testing.T, used func() string) {
	t.Helper()
	registerInstance(t, first)
	registerInstance(t, second)
	await(t, "before the rollback", first+" "+second, used)
	for _, args := range [][]string{{"enable", "payments"}, {"abort", "payments", second}} {
		args = append([]string{"rollout", "--addr", devAPI}, args...)
		output, err := exec.CommandContext(t.Context(), testcluster.Binary(t), args...).CombinedOutput()
		if err != nil {
			t.Fatalf("muster %s: %v: %s", args, err, output)
		}
	}
	await(t, "after the rollback", first, used)
}

// startInstance starts an instance of payments and registers it. It serves requests even while its check fails and
// after its deregistration, so a tool can learn of both only from Muster.
func startInstance(t *testing.T, address string) (failing *atomic.Bool) {
	t.Helper()
	failing = serveInstance(t, address)
	registerInstance(t, address)
	return failing
}

// serveInstance serves the port 8080 at an address. It responds with that address.
func serveInstance(t *testing.T, address string) (failing *atomic.Bool) {
	t.Helper()
	failing = new(atomic.Bool)
	mux := http.NewServeMux()
	mux.HandleFunc("/{$}", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, address) })
	mux.HandleFunc("/metrics", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("/health", func(w http.ResponseWriter, _ *http.Request) {
		if failing.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	listener, err := net.Listen("tcp", address+":8080")
	must(t, err)
	server := &http.Server{Handler: mux}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	return failing
}

// registerInstance uses the address as the ID and as the version.
func registerInstance(t *testing.T, address string) {
	t.Helper()
	testcluster.Batch(t, devAPI,
		[]string{fmt.Sprintf(`{"register": {"service": "payments", "id": %q, "address": %[1]q, "port": 8080,
		"metadata": {"version": %[1]q},
		"tags": ["traefik.enable=true", "metrics"],
		"checks": [{"type": "http", "interval": "1s", "timeout": "1s", "fall": 2}]}}`, address)})
}

func deregister(t *testing.T, id string) {
	t.Helper()
	testcluster.Batch(t, devAPI, []string{fmt.Sprintf(`{"deregister": {"service": "payments", "id": %q}}`, id)})
}

// reached returns the instances that serve requests to a proxy. It sends many, because nginx chooses at random.
func reached(t *testing.T, proxy string) string {
	var responses []string
	for range 30 {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+proxy, nil)
		must(t, err)
		request.Host = "payments.localhost"
		response, err := testcluster.Send(request)
		switch {
		case err != nil:
			return err.Error()
		case response.Status == http.StatusOK:
			responses = append(responses, string(response.Body))
		default:
			responses = append(responses, none)
		}
	}
	return set(responses)
}

// agreed returns the result of observe if it is the same for a and b, and both results otherwise.
func agreed(observe func(string) string, a, b string) string {
	resultA, resultB := observe(a), observe(b)
	if resultA != resultB {
		return fmt.Sprintf("%s: %s; %s: %s", a, resultA, b, resultB)
	}
	return resultA
}

// set returns the distinct words in order, or none.
func set(words []string) string {
	slices.Sort(words)
	return cmp.Or(strings.Join(slices.Compact(words), " "), none)
}

func example(t *testing.T, file string) string {
	t.Helper()
	path, err := filepath.Abs(filepath.Join("../../examples/integrations", file))
	must(t, err)
	return path
}
