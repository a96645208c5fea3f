package deploy

import (
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/test/testcluster"
)

// promptly is so short that the periodic lists alone would be too late.
const promptly = registrar.ListInterval * 6 / 10

// afterBackoff is how long a sync may need to catch up after its requests have failed.
const afterBackoff = registrar.ListInterval + promptly

// The sync runs on a machine, as in the guide. The test is not parallel, because it needs the ports of TestChart.
func TestSyncKubernetes(t *testing.T) {
	s := startSync(t)
	t.Run("guide", s.testGuide)
	t.Run("an empty list is true", s.testEmptyList)
	t.Run("pods come and go", s.testPods)
	t.Run("new pod that is not ready", s.testNewPod)
	t.Run("two Services with different ports", s.testTwoPorts)
	t.Run("two Services with the same port", s.testTwoServices)
	t.Run("target ports", s.testTargetPorts)
	t.Run("handwritten slice", s.testHandwrittenSlice)
	t.Run("no selector", s.testServiceWithoutSelector)
	t.Run("IPv4 and IPv6", s.testDualStack)
	t.Run("long names", s.testLongNames)
	t.Run("wrong CA", s.testWrongCA)
	t.Run("token rotation", s.testTokenRotation)
	t.Run("missing permission", s.testMissingPermission)
	t.Run("only watch is missing", s.testMissingWatch)
	t.Run("frozen connections", s.testFrozenConnections)
	t.Run("watch too old", s.testOldWatch)
	t.Run("API server down", s.testOutage)
}

// syncTest has a secure node, and a sync that reaches the API server through a TCP proxy.
type syncTest struct {
	*kubernetes
	parent   *testing.T // owns the processes that outlast a subtest
	node     *testcluster.Process
	operator string // the beginning of an operator's script
	command  string // of the sync
	sync     *daemon
	proxy    freezer
	cutOff   atomic.Bool // makes the proxy close new connections
}

func startSync(t *testing.T) *syncTest {
	t.Helper()
	s := &syncTest{kubernetes: startKubernetes(t), parent: t}
	s.node = testcluster.StartProcesses(t, 1, testcluster.Secure).Leader()
	s.env = append(s.env, "MUSTER_ADDR="+s.node.HTTP, "MUSTER_CA_FILE="+filepath.Join(s.node.OperatorDir(), "ca.crt"))
	s.operator = "unset MUSTER_CA_FILE\nexport MUSTER_TLS_DIR=" + s.node.OperatorDir() + "\n"

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	s.proxy.Listener = listener
	forward(t, &s.proxy, func() string {
		if s.cutOff.Load() {
			return ""
		}
		return apiServerAddress
	})

	s.run(t, s.operator+guide(t, "Calling Kubernetes services from machines"))
	s.run(t, guide(t, "If Muster runs on machines"))
	command := strings.TrimSpace(guide(t, "Starting the sync"))
	s.command = strings.ReplaceAll(command, "k8s.internal:6443", listener.Addr().String())
	s.restart()
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("output of the sync:\n%s", &s.sync.output)
		}
	})
	return s
}

// restart starts a new sync, which has new connections and an empty log.
func (s *syncTest) restart() {
	if s.sync != nil {
		s.sync.kill()
	}
	s.sync = s.start(s.parent, s.command)
}

func (s *syncTest) awaitLog(t *testing.T, want string) {
	t.Helper()
	testutil.Eventually(t, time.Minute, func() error {
		if log := s.sync.output.String(); !strings.Contains(log, want) {
			return fmt.Errorf("the sync has not logged %q:\n%s", want, log)
		}
		return nil
	})
}

// copied returns an application with one Service and the pod "a", which has a copy. The token of the guide allows only
// names that begin with "pay".
func (s *syncTest) copied(t *testing.T, name string) *application {
	t.Helper()
	app := s.application(t, name)
	app.addService(name, app.labels(), httpPort)
	app.addPod("a", ready, "10.1.0.1")
	app.awaitEndpoints(1)
	s.awaitCopies(app, "10.1.0.1:8080 healthy")
	return app
}

func (s *syncTest) checkCopies(app *application, want ...string) error {
	instances, err := testcluster.Instances(app.t.Context(), s.node.HTTP, app.name)
	if err != nil && !strings.Contains(err.Error(), "service_not_found") {
		return err
	}
	var got []string
	for _, i := range instances {
		got = append(got, fmt.Sprint(net.JoinHostPort(i.Address, strconv.Itoa(i.Port)), " ", i.Status))
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		return fmt.Errorf("%s has the copies %q, want %q", app.name, got, want)
	}
	return nil
}

func (s *syncTest) awaitCopies(app *application, want ...string) {
	app.t.Helper()
	s.awaitCopiesWithin(promptly, app, want...)
}

func (s *syncTest) awaitCopiesWithin(limit time.Duration, app *application, want ...string) {
	app.t.Helper()
	began := time.Now()
	testutil.Eventually(app.t, limit, func() error { return s.checkCopies(app, want...) })
	app.t.Logf("%q after %d ms", want, time.Since(began).Milliseconds())
}

func (s *syncTest) wantCopiesFor(duration time.Duration, app *application, want ...string) {
	app.t.Helper()
	for began := time.Now(); time.Since(began) < duration; time.Sleep(pollInterval) {
		must(app.t, s.checkCopies(app, want...))
	}
}

// wantWrites also finds changes that are too short for polling.
func (s *syncTest) wantWrites(app *application, want int) {
	app.t.Helper()
	testutil.Eventually(app.t, promptly, func() error {
		log := s.sync.output.String()
		if got := strings.Count(log, " service="+app.name+" "); got != want {
			return fmt.Errorf("the sync has changed %s %d times, want %d:\n%s", app.name, got, want, log)
		}
		return nil
	})
}

func (s *syncTest) testGuide(t *testing.T) {
	app := s.application(t, "payments")
	app.addService("payments", `{}`, httpPort)
	app.addPod("a", ready, "10.1.0.1")
	s.awaitLog(t, "sync started")
	s.awaitOutput(t, "kubectl get endpointslices", "10.1.0.1")
	s.wantCopiesFor(time.Second, app)

	t.Log(s.run(t, s.operator+guide(t, "Labeling a Service")))
	s.awaitCopies(app, "10.1.0.1:8080 healthy")
	instances, err := testcluster.Instances(t.Context(), s.node.HTTP, "payments")
	must(t, err)
	got := fmt.Sprint(instances[0].Zone, " ", instances[0].Metadata)
	if want := "b map[muster.owner:kubernetes:prod version:2.4]"; got != want {
		t.Errorf("got the zone and the metadata %q, want %q", got, want)
	}
}

func (s *syncTest) testEmptyList(t *testing.T) {
	app := s.copied(t, "pay-empty")
	s.run(t, "kubectl label services --all muster.service-")
	s.awaitOutput(t, "kubectl get endpointslices -A -l muster.service 2>&1", "No resources found")
	s.awaitCopies(app)
	s.awaitCopies(s.application(t, "payments"))
}

func (s *syncTest) testPods(t *testing.T) {
	app := s.copied(t, "pay-pods")
	app.addPod("b", ready, "10.1.0.2")
	s.awaitCopies(app, "10.1.0.1:8080 healthy", "10.1.0.2:8080 healthy")
	app.setReadiness("a", notReady)
	s.awaitCopies(app, "10.1.0.1:8080 unhealthy", "10.1.0.2:8080 healthy")
	app.setReadiness("a", ready)
	s.awaitCopies(app, "10.1.0.1:8080 healthy", "10.1.0.2:8080 healthy")

	app.send(http.MethodDelete, app.podURL("a"), "")
	s.awaitCopies(app, "10.1.0.2:8080 healthy")
	app.awaitEndpoints(2) // Without a kubelet, the pod terminates for ever.

	app.removePod("b")
	app.addPod("b", ready, "10.1.0.3") // as in a StatefulSet
	s.awaitCopies(app, "10.1.0.3:8080 healthy")
	app.removePod("b")
	s.awaitCopies(app)
}

// A new pod gets no calls before it is ready, not even for a moment (consul-k8s 4206).
func (s *syncTest) testNewPod(t *testing.T) {
	for _, publish := range []string{"false", "true"} {
		app := s.application(t, "pay-publish-"+publish)
		app.addService(app.name, app.labels(), httpPort+`, "publishNotReadyAddresses": `+publish)
		app.addPod("a", notReady, "10.1.0.1")
		app.addPod("b", ready, "10.1.0.2")
		s.awaitCopies(app, "10.1.0.2:8080 healthy")
		s.wantWrites(app, 1)
		app.setReadiness("a", ready)
		s.awaitCopies(app, "10.1.0.1:8080 healthy", "10.1.0.2:8080 healthy")
	}
}

// Copies with the same name and address do not replace each other (consul-k8s 572).
func (s *syncTest) testTwoPorts(t *testing.T) {
	app := s.copied(t, "pay-ports")
	app.addService("other-port", app.labels(), `"ports": [{"port": 9090}]`)
	s.awaitCopies(app, "10.1.0.1:8080 healthy", "10.1.0.1:9090 healthy")
}

// A pod behind two Services has one copy, which stays when either is deleted (external-dns 4282).
func (s *syncTest) testTwoServices(t *testing.T) {
	app := s.copied(t, "pay-twice")
	for _, deleted := range []string{"second", app.name} {
		app.addService("second", app.labels(), httpPort)
		app.awaitEndpoints(2)
		s.wantCopiesFor(time.Second, app, "10.1.0.1:8080 healthy")
		app.send(http.MethodDelete, servicesURL+"/"+deleted, "")
		app.awaitEndpoints(1)
		s.wantCopiesFor(time.Second, app, "10.1.0.1:8080 healthy")
	}
	s.wantWrites(app, 1)
}

// A copy has the port of its pod, and not that of the Service (consul-k8s 132).
func (s *syncTest) testTargetPorts(t *testing.T) {
	app := s.copied(t, "pay-target")
	app.port = 8081
	app.addPod("b", ready, "10.1.0.2")
	s.awaitCopies(app, "10.1.0.1:8080 healthy", "10.1.0.2:8081 healthy")

	const twoPorts = `{"spec": {"ports": [
		{"name": "admin", "port": 9090}, {"name": "http", "port": 80, "targetPort": "web"}]}}`
	app.patchService(twoPorts)
	s.awaitLog(t, "muster.port label to one of admin (9090), http (808")
	s.wantCopiesFor(time.Second, app, "10.1.0.1:8080 healthy", "10.1.0.2:8081 healthy")
	s.wantWrites(app, 2)

	// While the port is unclear, the copies follow their pods, also after a restart. A new pod gets the port in use.
	s.restart()
	app.addPod("c", ready, "10.1.0.3")
	app.setReadiness("a", notReady)
	s.awaitCopies(app, "10.1.0.1:8080 unhealthy", "10.1.0.2:8081 healthy", "10.1.0.3:8081 healthy")
	app.removePod("a")
	app.removePod("b")
	s.awaitCopies(app, "10.1.0.3:8081 healthy")
	app.patchService(`{"metadata": {"labels": {"muster.port": "htpt"}}}`)
	s.awaitLog(t, "htpt")
	s.wantCopiesFor(time.Second, app, "10.1.0.3:8081 healthy")
	app.patchService(`{"metadata": {"labels": {"muster.port": "admin"}}}`)
	s.awaitCopies(app, "10.1.0.3:9090 healthy")

	// The guide says that a second port does no harm if the label was there before.
	app = s.copied(t, "pay-labelled")
	app.patchService(`{"metadata": {"labels": {"muster.port": "http"}}}`)
	app.patchService(twoPorts)
	s.awaitOutput(t, "kubectl get endpointslices -l muster.service="+app.name, "9090")
	s.wantCopiesFor(time.Second, app, "10.1.0.1:8080 healthy")
	s.wantWrites(app, 1)
}

// An endpoint needs neither a pod nor conditions (external-dns 2029).
func (s *syncTest) testHandwrittenSlice(t *testing.T) {
	app := s.application(t, "pay-database")
	app.send(http.MethodPost, slicesURL, `{"metadata": {"name": "database", "labels": `+app.labels()+`},
		"addressType": "IPv4", "ports": [{"port": 5432}],
		"endpoints": [{"addresses": ["10.2.0.1"]}, {"addresses": ["10.2.0.2"]}]}`)
	s.awaitCopies(app, "10.2.0.1:5432 healthy", "10.2.0.2:5432 healthy")
}

// The slices of a Service without a selector do not inherit its labels (Kubernetes 93157).
func (s *syncTest) testServiceWithoutSelector(t *testing.T) {
	app := s.application(t, "pay-external")
	app.send(http.MethodPost, servicesURL,
		`{"metadata": {"name": "external", "labels": `+app.labels()+`}, "spec": {"ports": [{"port": 443}]}}`)
	app.send(http.MethodPost, apiServer+"/api/v1/namespaces/default/endpoints", `{"metadata": {"name": "external"},
		"subsets": [{"addresses": [{"ip": "10.2.0.3"}], "ports": [{"port": 443}]}]}`)
	s.awaitLog(t, "has no selector")
	s.run(t, "kubectl label endpoints external muster.service="+app.name)
	s.awaitCopies(app, "10.2.0.3:443 healthy")
}

// A pod with two addresses has one copy, which keeps its address (external-dns 1812).
func (s *syncTest) testDualStack(t *testing.T) {
	app := s.application(t, "pay-dual")
	app.addService(app.name, app.labels(), httpPort+`, "ipFamilyPolicy": "RequireDualStack"`)
	app.addPod("a", notReady, "10.1.0.1", "fd00:1::1")
	app.addPod("b", ready, "fd00:1::2")
	app.awaitEndpoints(3)

	const rounds = 10 // The controller updates the two slices in a random order.
	for range rounds {
		app.setReadiness("a", ready)
		s.awaitCopies(app, "10.1.0.1:8080 healthy", "[fd00:1::2]:8080 healthy")
		time.Sleep(pollInterval) // A sync that is idle lists at once, between the two updates.
		app.setReadiness("a", notReady)
		s.awaitCopies(app, "10.1.0.1:8080 unhealthy", "[fd00:1::2]:8080 healthy")
	}
	s.wantWrites(app, 1+2*rounds)
}

// The longest names of pods are too long for an ID, and may differ only at the end (external-dns 3228).
func (s *syncTest) testLongNames(t *testing.T) {
	app := s.application(t, "pay-long")
	app.addService(app.name, app.labels(), httpPort)
	padding := strings.Repeat("x", 253-len("pay-long-1"))
	app.addPod(padding+"1", ready, "10.1.0.1")
	app.addPod(padding+"2", ready, "10.1.0.2")
	s.awaitCopies(app, "10.1.0.1:8080 healthy", "10.1.0.2:8080 healthy")
}
