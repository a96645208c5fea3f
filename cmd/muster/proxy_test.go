package main

import (
	"fmt"
	"io"
	"net"
	nethttp "net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/clienttest"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

// serveInstances returns a registry with one instance, which responds with "paid", as payments and as postgres.
func serveInstances(t *testing.T) (addr string) {
	s := clienttest.NewServer()
	t.Cleanup(s.Close)
	instance := serveHandler(t, func(w nethttp.ResponseWriter, _ *nethttp.Request) { fmt.Fprint(w, "paid") })
	port, _ := strconv.Atoi(instance[strings.LastIndex(instance, ":")+1:])
	for _, service := range []string{"payments", "postgres"} {
		s.Register(registry.Instance{Service: service, ID: "p1", Address: "127.0.0.1", Port: port})
	}
	return s.URL
}

// getThrough returns the body of a response. proxy is a URL, or empty for a direct request.
func getThrough(t *testing.T, proxy, target string) (string, error) {
	transport := &nethttp.Transport{DisableKeepAlives: true}
	if proxy != "" {
		transport.Proxy = func(*nethttp.Request) (*url.URL, error) { return url.Parse(proxy) }
	}
	r, _ := nethttp.NewRequestWithContext(t.Context(), nethttp.MethodGet, target, nil)
	response, err := transport.RoundTrip(r)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return string(body), err
}

func wantPaid(t *testing.T, proxy, target string) {
	t.Helper()
	if body, err := getThrough(t, proxy, target); body != "paid" {
		t.Fatalf("%s: got %q and the error %v, want paid", target, body, err)
	}
}

// waitForCalls waits until the registry has a report about calls of shop to a service.
func waitForCalls(t *testing.T, addr, service string) {
	t.Helper()
	eventually(t, func() error {
		body, err := getThrough(t, "", addr+api.PathCalls)
		if err == nil && !strings.Contains(body, fmt.Sprintf(`"from":"shop","to":%q`, service)) {
			return fmt.Errorf("the calls are %s, want some of shop to %s", body, service)
		}
		return err
	})
}

// Slow: the first call report is sent after 3 s, and real sockets rule out virtual time.
func TestProxy(t *testing.T) {
	t.Parallel()
	addr, tcp := serveInstances(t), unusedAddress(t)
	c := start(t, addr,
		"proxy --listen 127.0.0.1:0 --caller shop --tcp "+strings.TrimPrefix(tcp, "http://127.0.0.1:")+"=postgres")
	c.stderr.waitFor(t, "proxy is ready")
	c.stderr.waitFor(t, strings.TrimPrefix(tcp, "http://")+"=postgres")
	proxy := "http://" + regexp.MustCompile(`address=(\S+)`).FindStringSubmatch(c.stderr.String())[1]

	wantPaid(t, proxy, "http://payments/charge")
	wantPaid(t, "", tcp)
	waitForCalls(t, addr, "payments")
	waitForCalls(t, addr, "postgres")
	c.stop(exitOK)
}

// Slow: the first call report is sent after 3 s, and real sockets rule out virtual time.
func TestRunWithProxy(t *testing.T) {
	t.Parallel()
	addr := serveInstances(t)
	wait, exit := exitOnRequest(t)
	c := start(t, addr, "run shop --port 1 --proxy -- sh -c", `echo "$http_proxy $HTTP_PROXY"; `+wait)
	c.stdout.waitFor(t, "\n")
	variables := strings.Fields(c.stdout.String())
	if len(variables) != 2 || variables[0] != variables[1] {
		t.Fatalf("the process has the proxies %q, want the same one twice", variables)
	}
	wantPaid(t, variables[0], "http://payments/charge")
	waitForCalls(t, addr, "payments") // The process is not registered, because its port is closed.
	exit()
	c.wantStatus(exitOK)
}

func TestRunPrefersItsZoneAtAPortForTCP(t *testing.T) {
	t.Parallel()
	addr := serveCluster(t)
	for _, zone := range []string{"a", "b", "c"} {
		url := serveHandler(t, func(w nethttp.ResponseWriter, _ *nethttp.Request) {
			w.Header().Set("Zone", zone)
			w.Header().Set("Connection", "close") // The proxy chooses an instance for each connection.
		})
		host, port, _ := net.SplitHostPort(strings.TrimPrefix(url, "http://"))
		run(t, addr, "register db --address "+host+" --port "+port+" --zone "+zone).wantSuccess()
	}
	tcp := testutil.FreeAddress(t)
	wait, exit := exitOnRequest(t)
	c := start(t, addr, "run shop --port 1 --zone b --proxy-tcp "+tcp+"=db -- sh -c", "echo started; "+wait)
	c.stdout.waitFor(t, "started")
	for range 20 {
		response, err := nethttp.Get("http://" + tcp)
		must(t, err)
		must(t, response.Body.Close())
		if zone := response.Header.Get("Zone"); zone != "b" {
			t.Errorf("got a response from the zone %q, want b", zone)
		}
	}
	exit()
	c.wantStatus(exitOK)
}

func TestProxyStartsDespiteTracingSettingsThatItDoesNotSupport(t *testing.T) {
	t.Setenv("OTEL_TRACES_EXPORTER", "otlp,console")
	t.Setenv("OTEL_TRACES_SAMPLER", "xray")
	run(t, serveInstances(t), "run shop --port 1 --proxy -- sh -c", "echo $OTEL_TRACES_EXPORTER").
		want(exitOK, "otlp,console\n")
	proxy := start(t, serveInstances(t), "proxy --listen 127.0.0.1:0")
	proxy.stderr.waitFor(t, "OTEL_TRACES_SAMPLER")
	proxy.stderr.waitFor(t, "proxy is ready")
	proxy.stop(exitOK)
}

func TestProxyRefusesWrongFlags(t *testing.T) {
	const addr, proxy = "127.0.0.1:1", "proxy --listen 127.0.0.1:0 "
	for _, mapping := range []string{
		"5432", "postgres", "postgres=5432", "0=postgres", "70000=postgres", "5432=", "5432=a+b", "::1:5432=postgres",
	} {
		run(t, addr, proxy+"--tcp "+mapping).wantError(exitUsage, "--tcp", "5432=postgres")
	}
	run(t, addr, "proxy --listen 7380").wantError(exitUsage, "--listen", "127.0.0.1:7380")
	run(t, addr, proxy+"--caller a+b").wantError(exitUsage, "--caller")
	run(t, addr, proxy+"--timeout 1s").wantError(exitUsage, "--timeout")
	run(t, addr, "run web --port 1 --proxy-strategy random -- true").
		wantError(exitUsage, "--proxy-strategy requires --proxy")
	run(t, addr, "run web --port 1 --proxy=false --proxy-tcp 5432=postgres -- true").
		wantError(exitUsage, "--proxy-tcp requires --proxy")

	used := listen(t).Addr().(*net.TCPAddr)
	run(t, addr, "proxy --listen "+used.String()).wantError(exitFailed, "already listening", "--listen")
	run(t, addr, fmt.Sprintf("run web --port 1 --proxy-tcp %d=postgres -- echo started", used.Port)).
		wantError(exitFailed, "already listening", "--proxy-tcp")
}

func TestRunLogsThatItsCacheIsOutdated(t *testing.T) {
	t.Parallel()
	server := clienttest.NewServer()
	defer server.Close()
	server.Register(registry.Instance{Service: "payments", Address: "127.0.0.1", Port: 1})
	wait, exit := exitOnRequest(t)
	c := start(t, server.URL, "run shop --address 127.0.0.1 --port 1 --proxy -- sh -c", `echo "$http_proxy"; `+wait)
	c.stdout.waitFor(t, "\n")
	request, err := nethttp.NewRequestWithContext(t.Context(), nethttp.MethodGet,
		strings.TrimSpace(c.stdout.String()), nil)
	must(t, err)
	request.Host = "payments"
	response, err := nethttp.DefaultClient.Do(request)
	must(t, err)
	must(t, response.Body.Close())
	server.Stop()
	c.stderr.waitFor(t, "cached instances may be stale")
	exit()
	c.wantStatus(exitOK)
}

func TestRunSaysWhatItHasRegistered(t *testing.T) {
	t.Parallel()
	wait, exit := exitOnRequest(t)
	c := start(t, serveInstances(t),
		"run shop --id s1 --port 1 --watch-port=false --proxy --proxy-metrics-addr 127.0.0.1:0 -- sh -c", wait)
	c.stderr.waitFor(t, "\n")
	exit()
	c.wantStatus(exitOK)
	want := regexp.MustCompile(
		`^muster: registered shop s1 at 127.0.0.1:1; proxy address \S+:\d\d+; proxy metrics \S+:\d\d+\n$`)
	if got := c.stderr.String(); !want.MatchString(got) {
		t.Errorf("got %q, want %s", got, want)
	}
}

func TestWrongCredentialsAreReportedFirst(t *testing.T) {
	t.Parallel()
	const withClosedPort = "run web --address 127.0.0.1 --port 1 -- true"
	otherCA := httptest.NewTLSServer(nil)
	defer otherCA.Close()
	for addr, want := range map[string]string{
		serveProblem(t, api.NewProblem(api.CodeUnauthorized, "the token is wrong")): "the token is wrong",
		otherCA.URL: "certificate",
	} {
		for _, line := range []string{"proxy --listen 127.0.0.1:0", withClosedPort} {
			c := start(t, addr, line)
			c.stderr.waitFor(t, "\n")
			c.stop(exitOK)
			if first, _, _ := strings.Cut(c.stderr.String(), "\n"); !strings.Contains(first, want) ||
				strings.Contains(c.stderr.String(), "is ready") {
				t.Errorf("%s: the first line is %q, want %q", line, first, want)
			}
		}
	}
}

func TestProxyStartsWhileRegistryIsSilent(t *testing.T) {
	t.Parallel()
	c := start(t, listen(t).Addr().String(), "proxy --listen 127.0.0.1:0")
	c.stderr.waitFor(t, "proxy is ready")
	c.stop(exitOK)
}

// Slow: the first call report is sent after 3 s, and real sockets rule out virtual time.
func TestIngressOpensTheGeneralPortOnlyWithListen(t *testing.T) {
	t.Parallel()
	addr := serveInstances(t)
	for flags, wantGeneralPort := range map[string]bool{"": false, " --listen 0.0.0.0:0": true} {
		port := testutil.FreePorts(t, 0)
		c := start(t, addr, fmt.Sprintf("proxy --caller shop --ingress %d=Payments%s", port, flags))
		c.stderr.waitFor(t, fmt.Sprintf("127.0.0.1:%d=payments", port))
		if log := c.stderr.String(); strings.Contains(log, "address=") != wantGeneralPort {
			t.Errorf("want a general port: %t, but the log is %s", wantGeneralPort, log)
		}
		wantPaid(t, "", fmt.Sprint("http://127.0.0.1:", port, "/metrics"))
		waitForCalls(t, addr, "payments")
		c.stop(exitOK)
	}
}

func TestIngressRefusesWrongFlags(t *testing.T) {
	for flags, want := range map[string]string{
		"8081":                          "PORT=SERVICE",
		"8081=shop.example.com":         "dots or colons",
		"8081=v2.shop":                  "TAG.NAME.service.muster",
		"8081=shop:80":                  "dots or colons",
		"8081=localhost":                "service name",
		"8081=shop,8081=api":            "same port",
		"8081=shop,0.0.0.0:8081=shop":   "same port",
		"8081=shop --tcp 8081=postgres": "same port",
		"8081=shop --listen :8081":      "same port",
	} {
		run(t, "127.0.0.1:1", "proxy --ingress "+flags).wantError(exitUsage, "--ingress", want)
	}
}

func TestIngressInASecureClusterOnLoopback(t *testing.T) {
	m := startSecureMesh(t)
	instance := serveHandler(t, func(w nethttp.ResponseWriter, _ *nethttp.Request) { fmt.Fprint(w, "paid") })
	m.operator("register shop --address 127.0.0.1 --port " + strings.TrimPrefix(instance, "http://127.0.0.1:")).
		wantSuccess()
	port := testutil.FreePorts(t, 0, 1)
	shop := fmt.Sprint("http://127.0.0.1:", port)
	forbidden := fmt.Sprint("http://127.0.0.1:", port+1)
	line := fmt.Sprintf("proxy --identity edge --ingress 0.0.0.0:%d=shop --ingress %d=api --cache-file %s/cache%s",
		port, port+1, t.TempDir(), m.token("--identity edge --read shop"))

	c := start(t, m.addr, line)
	c.stderr.waitFor(t, "token is not allowed to read")
	wantPaid(t, "", shop)
	if body, err := getThrough(t, "", forbidden); body != "proxy_configuration_error\n" {
		t.Errorf("got %q and %v, want only the type of the error", body, err)
	}
	c.stop(exitOK)

	// The cache file also knows that the nodes are on loopback.
	m.stopNode()
	c = start(t, m.addr, line)
	c.stderr.waitFor(t, "=shop")
	wantPaid(t, "", shop)
	c.stop(exitOK)
}
