package soak

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/fakeservice"
	"github.com/musterhq/muster/test/subprocess"
	"github.com/musterhq/muster/test/testcluster"
)

func TestMain(m *testing.M) {
	if !subprocess.RunRole(map[string]subprocess.Role{fakeservice.Role: fakeservice.Run, roleShop: runShop}) {
		testcluster.RunTests(m)
	}
}

// fullRun is the shortest run in whose first half all histories and caches reach their limits.
const fullRun = 90 * time.Minute

func TestSoak(t *testing.T) {
	duration := time.Duration(testutil.EnvNumber(t, "MUSTER_SOAK_MINUTES", 0)) * time.Minute
	if duration == 0 {
		t.Skip("NOT RUN: run scripts/long.sh soak")
	}
	s := startSystem(t)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()

	for _, a := range s.activities() {
		running.Go(func() { s.repeat(ctx, a) })
	}
	running.Go(func() { s.usage.record(ctx, t, duration) })
	var outages []outage
	running.Go(func() { outages = s.injectOutages(ctx, duration) })
	s.operate(duration)
	cancel()
	running.Wait()

	testcluster.RequireSameState(t, s.cluster)
	s.checkIncidents(outages)
	table, problems := s.usage.compare(duration)
	fmt.Print(table)
	if duration < fullRun {
		t.Logf("NOT TESTED: growth, which needs a run of %s", fullRun)
		return
	}
	for _, problem := range problems {
		t.Error(problem)
	}
}

// system is a cluster with these services. All have identities, and enforce access rules.
//
//	shop      calls with the SDK, for the whole run
//	edge      calls as muster proxy, for the whole run
//	legacy    calls and is called through muster run, for the whole run
//	ledger    is called with the SDK, for the whole run
//	payments  gets new versions and rolling restarts
//	search    has instances that are killed
//	stock     has outages
type system struct {
	t       *testing.T
	cluster *testcluster.Processes
	dns     []string // address of each node
	caFile  string
	usage   usage
	faults  faultLog
	names   atomic.Int64

	operatorToken string
	api           *http.Client   // for the nodes
	sdk           *client.Client // of the operator
	callers       []caller
	shop, tunnel  string // addresses of shop, and of edge's TCP port for payments
	stock         []*fakeservice.Instance

	// Only the goroutine of the test uses these.
	tokens           map[string]string // by service
	payments, search []*fakeservice.Instance
	version          string // of payments
}

func startSystem(t *testing.T) *system {
	s := &system{t: t, tokens: map[string]string{}, version: "first"}
	log, err := os.Create(filepath.Join(t.ArtifactDir(), "services.log"))
	s.must(err)
	stderr := os.Stderr
	os.Stderr = log // The services and the proxies inherit it.
	t.Cleanup(func() { os.Stderr = stderr })

	s.startCluster()
	s.startShop()
	s.startEdge()
	s.startLegacy()

	ledger := s.withSDK("ledger", fakeservice.Behavior{})
	ledger.Profiles = testutil.FreeAddress(t)
	s.usage.add("SDK, called", fakeservice.Start(t, ledger).PID(), ledger.Profiles, "")
	s.payments = s.startPayments(fakeservice.Behavior{Version: s.version, Latency: latency})
	s.search = []*fakeservice.Instance{s.startSearch(), s.startSearch(), s.startSearch()}
	for range 2 {
		s.stock = append(s.stock, fakeservice.Start(t, s.withSDK("stock", fakeservice.Behavior{})))
	}

	for _, service := range []string{"legacy", "ledger", "payments", "search", "stock"} {
		s.muster("allow", service, "shop", "edge", "legacy", "tenant-*")
		s.muster("enforce", service, "on", "--force")
	}
	s.muster("rollout", "enable", "payments", "--duration=1m")
	testutil.Eventually(t, time.Minute, func() error {
		return s.callFromAll(t.Context(), http.MethodGet, "legacy", http.StatusOK)
	})
	return s
}

func (s *system) startCluster() {
	// Services renew their certificates after a third of the lifetime, and so about 50 times.
	s.cluster = testcluster.PrepareProcesses(s.t, 3, testcluster.Secure, "--bootstrap-expect=3",
		"--service-cert-ttl=5m",
		"--public=payments", "--public=consul-*")
	for _, node := range s.cluster.Nodes {
		dns, profiles := testutil.FreeAddress(s.t), testutil.FreeAddress(s.t)
		node.AddFlags("--dns-addr", dns, "--pprof-addr", profiles)
		node.Start()
		s.dns = append(s.dns, dns)
		s.usage.add(node.Name, node.PID(), profiles, node.DataDir)
	}
	s.cluster.AwaitReady()

	first := s.cluster.Nodes[0]
	s.caFile = filepath.Join(first.PKI, auth.CAFile)
	s.operatorToken = testcluster.CreateToken(s.t, first.HTTP, "operator", auth.Permissions{Operator: true}).Secret
	tlsConfig, err := testcluster.ClientTLS(first.PKI)
	s.must(err)
	s.api = &http.Client{Transport: &http.Transport{TLSClientConfig: tlsConfig}}
	s.sdk, err = client.New(client.Config{Addrs: s.cluster.URLs(), CAFile: s.caFile, Token: s.operatorToken})
	s.must(err)
	s.t.Cleanup(func() { _ = s.sdk.Close() })
}

func (s *system) startShop() {
	s.shop = testutil.FreeAddress(s.t)
	c := shopConfig{
		Nodes: s.cluster.URLs(), CAFile: s.caFile, Token: s.token("shop"), Listen: s.shop,
		Profiles: testutil.FreeAddress(s.t),
	}
	shop := subprocess.Start(s.t, roleShop)
	s.must(shop.Send(c))
	s.callers = append(s.callers, newCaller("shop", s.shop))
	s.usage.add("SDK, calling", shop.PID(), c.Profiles, "")
}

func (s *system) startEdge() {
	listen, profiles, dir := testutil.FreeAddress(s.t), testutil.FreeAddress(s.t), s.t.TempDir()
	s.tunnel = testutil.FreeAddress(s.t)
	line := s.commandLine(s.token("edge"), "proxy", "--identity=edge", "--listen", listen, "--tcp",
		s.tunnel+"=payments",
		"--pprof-addr", profiles, "--cache-file", filepath.Join(dir, "cache"), "--identity-dir",
		filepath.Join(dir, "identity"))
	proxy := exec.CommandContext(s.t.Context(), line[0], line[1:]...)
	proxy.Stderr = os.Stderr
	s.must(proxy.Start())
	s.t.Cleanup(func() { _ = proxy.Wait() })
	s.callers = append(s.callers, newCaller("edge", listen))
	s.usage.add("muster proxy", proxy.Process.Pid, profiles, dir)
}

func (s *system) startLegacy() {
	listen, profiles := testutil.FreeAddress(s.t), testutil.FreeAddress(s.t)
	legacy := s.startWithRun("legacy", fakeservice.Behavior{Version: "1"}, "--proxy", "--proxy-listen", listen,
		"--pprof-addr", profiles)
	s.callers = append(s.callers, newCaller("legacy", listen))
	s.usage.add("muster run", legacy.PID(), profiles, "")
}

// startPayments starts one instance with the SDK, and one with muster run.
func (s *system) startPayments(b fakeservice.Behavior) []*fakeservice.Instance {
	return []*fakeservice.Instance{fakeservice.Start(s.t, s.withSDK("payments", b)), s.startWithRun("payments", b)}
}

func (s *system) startSearch() *fakeservice.Instance {
	return fakeservice.Start(s.t, s.withSDK("search", fakeservice.Behavior{Latency: 5 * latency}))
}

// withSDK returns the configuration of an instance that registers itself.
func (s *system) withSDK(service string, b fakeservice.Behavior) fakeservice.Config {
	return fakeservice.Config{Behavior: b, Registration: &fakeservice.Registration{
		Nodes: s.cluster.URLs(), Service: service, TTL: 15 * time.Second, CAFile: s.caFile, Token: s.token(service),
	}}
}

// startWithRun starts an instance behind muster run. It does not wait for the registration.
func (s *system) startWithRun(service string, b fakeservice.Behavior, flags ...string) *fakeservice.Instance {
	listen := testutil.FreeAddress(s.t)
	_, port, _ := net.SplitHostPort(testutil.FreeAddress(s.t))
	line := s.commandLine(s.token(service), "run", service, "--address=127.0.0.1", "--port", port, "--identity",
		"--forward", listen,
		"--meta=version="+b.Version, "--check-http=/health", "--interval=2s")
	return fakeservice.Start(s.t,
		fakeservice.Config{Prefix: slices.Concat(line, flags, []string{"--"}), Listen: listen, Behavior: b})
}

// token returns the secret for a service, and creates it at the first call.
func (s *system) token(service string) string {
	if s.tokens[service] == "" {
		s.tokens[service] = testcluster.CreateToken(s.t, s.cluster.Nodes[0].HTTP, service,
			permissionsOf(service)).Secret
	}
	return s.tokens[service]
}

func permissionsOf(service string) auth.Permissions {
	return auth.Permissions{
		Read: auth.Patterns{"*"}, Write: auth.Patterns{service}, Identity: auth.Patterns{service}, Checks: true,
	}
}

// commandLine returns a command of muster for the cluster.
func (s *system) commandLine(token string, args ...string) []string {
	return append([]string{"env", "MUSTER_ADDR=" + strings.Join(s.cluster.URLs(), ","), "MUSTER_CA_FILE=" + s.caFile,
		"MUSTER_TOKEN=" + token, testcluster.Binary(s.t)}, args...)
}

// tryMuster runs a command as the operator. An error contains its output.
func (s *system) tryMuster(args ...string) error {
	line := s.commandLine(s.operatorToken, args...)
	if output, err := exec.CommandContext(s.t.Context(), line[0], line[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("muster %s: %w\n%s", strings.Join(args, " "), err, output)
	}
	return nil
}

// muster runs a command that must succeed. If it does not, the run goes on, because it takes long to repeat.
func (s *system) muster(args ...string) {
	s.t.Helper()
	s.check(s.tryMuster(args...))
}

// check reports an error with the time, so that one can find it in the logs.
func (s *system) check(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Errorf("%s FAILED: %v", time.Now().Format(time.StampMilli), err)
	}
}

func (s *system) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

// newName returns a name that has not been used before.
func (s *system) newName(prefix string) string { return fmt.Sprintf("%s-%07d", prefix, s.names.Add(1)) }
