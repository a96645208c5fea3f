package main

import (
	"fmt"
	"net"
	nethttp "net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/proxy"
)

type countingListener struct {
	net.Listener
	accepted atomic.Int64
}

func (l *countingListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err == nil {
		l.accepted.Add(1)
	}
	return conn, err
}

// forward serves a running application as the service web. It returns the address for callers.
func (m secureMesh) forward(host, flags string) (address string, application *countingListener) {
	application = &countingListener{Listener: listen(m.t)}
	m.serveCaller(application)
	port := testutil.FreePorts(m.t, 0)
	c := start(m.t, m.addr, fmt.Sprintf("run web --address %s --port %d --forward %s --drain 100ms %s%s",
		host, port, application.Addr(), flags, m.token("--service web")))
	m.t.Cleanup(func() { c.stop(exitOK) })
	c.stderr.waitFor(m.t, "registered web")
	firstLine, _, _ := strings.Cut(c.stderr.String(), "\n")
	m.want(firstLine, "--allow-plain")
	return fmt.Sprint(host, ":", port), application
}

// Slow: the first call report is sent after 3 s, and real sockets rule out virtual time.
func TestForwardAcceptsOnlyMutualTLS(t *testing.T) {
	m := startSecureMesh(t)
	_, application := m.forward("127.0.0.1", "")
	m.want(m.posterOf(m.client(client.Config{}), "http://web/")(), "this caller has no identity")
	m.want(m.posterOf(m.client(client.Config{Identity: "shop"}), "http://web/")(), "200")

	m.operator("allow web shop").wantSuccess()
	access := func() string { return strings.Join(strings.Fields(m.operator("access web").stdout), " ") }
	m.await(access, "ago refused shop mutual TLS") // The report takes 3 s, in which further probes would come.
	m.operator("enforce web on").wantSuccess()
	if got := application.accepted.Load(); got != 2 {
		t.Errorf("the application got %d connections, want one probe and one call", got)
	}
}

func TestOnlyEnforceOffLetsPlainCallersInAgain(t *testing.T) {
	m := startSecureMesh(t)
	address, application := m.forward("127.0.0.1", "--allow-plain --watch-port=false")
	plain := m.poster(&nethttp.Transport{DisableKeepAlives: true}, "http://"+address)
	m.want(plain(), "200 caller")
	m.operator("enforce web on --force").wantSuccess()
	m.want(m.operator("policy web --delete").wantSuccess().stderr, "were not removed")
	for _, rules := range []string{"access: {}", "access: {allow: [shop]}"} {
		m.operator("policy web -f "+writeConfig(t, rules)).wantError(exitConflict, "enforce web off")
	}
	m.want(plain(), "Post ")
	m.operator("enforce web off").wantSuccess()
	m.want(plain(), "200 caller")
	if got := application.accepted.Load(); got != 2 {
		t.Errorf("the application got %d connections, want two calls and no probe", got)
	}
}

// Slow: the first call report is sent after 3 s, and real sockets rule out virtual time.
func TestFileThatEnforcesRulesMustAllowTheKnownCallers(t *testing.T) {
	m := startSecureMesh(t)
	m.forward("127.0.0.1", "")
	shop := m.posterOf(m.client(client.Config{Identity: "shop"}), "http://web/")
	m.want(shop(), "200")
	m.await(func() string { return m.operator("access web").stdout }, "shop")

	const withoutShop = "{access: {allow: [billing], enforce: true}}"
	applyText(t, m.addr, "owner: a\npolicies: {web: "+withoutShop+"}", m.asOperator).
		wantError(exitConflict, "would be refused: shop", "enforce web on --force")
	m.operator("policy web -f "+writeConfig(t, withoutShop)).wantError(exitConflict, "would be refused: shop")
	m.want(shop(), "200")

	applyText(t, m.addr, "owner: a\npolicies: {web: {access: {allow: [Shop], enforce: true}}}", m.asOperator).
		wantOutput("1 change")
	applyText(t, m.addr, "owner: a\npolicies: {web: {access: {allow: [shop]}}}", m.asOperator).
		wantError(exitConflict, "enforce web off")
	m.operator("access web").wantOutput("The rules are enforced")

	applyText(t, m.addr, "owner: a\npolicies: {new: "+withoutShop+"}", m.asOperator).wantOutput("1 change")
}

func TestApplicationSeesTheAddressThatWasDialed(t *testing.T) {
	if proxy.ForwardsFromLoopback {
		t.Skip("only Linux can do that")
	}
	m := startSecureMesh(t)
	m.forward("127.0.0.2", "")
	m.want(m.posterOf(m.client(client.Config{Identity: "shop"}), "http://web/")(), "from 127.0.0.2:")
}

// Slow: the first call report is sent after 3 s, and real sockets rule out virtual time.
func TestWorkerRegistersNothingAndReportsItsCalls(t *testing.T) {
	m := startSecureMesh(t)
	m.forward("127.0.0.1", "")
	m.operator("register shop --id s1 --address 127.0.0.1 --port 1").wantSuccess()
	tunnel := testutil.FreeAddress(t)
	wait, exit := exitOnRequest(t)
	line := "run shop --id s1 --identity --proxy-tcp " + tunnel + "=web" + m.token("--identity shop --read web")
	c := start(t, m.addr, line+" -- sh -c", "echo started; "+wait)
	c.stdout.waitFor(t, "started")
	m.want(m.poster(&nethttp.Transport{DisableKeepAlives: true}, "http://"+tunnel)(), "200")
	m.await(func() string { return m.operator("calls web").stdout }, "\nshop ")
	exit()
	c.wantStatus(exitOK)
	m.want(c.stderr.String(), "not registering shop because --port is not set")
	if lines := strings.Count(c.stderr.String(), "\n"); lines != 1 {
		t.Errorf("got %q, want one line", c.stderr.String())
	}
}

func TestTwoVersionsRunWithTheSameFlagsAndFreePorts(t *testing.T) {
	m := startSecureMesh(t)
	m.forward("127.0.0.1", "")
	line := "run shop --address 127.0.0.1 --port 0 --forward 127.0.0.1:0 --proxy-tcp 0=web --drain 100ms" +
		m.token("--service shop --read web") + " -- sh -c"
	for range 2 {
		wait, exit := exitOnRequest(t)
		c := start(t, m.addr, line, "echo $PORT $WEB_PORT started; "+wait)
		defer c.wantStatus(exitOK)
		defer exit()
		c.stdout.waitFor(t, "started")
		ports := strings.Fields(c.stdout.String())
		c.stderr.waitFor(t, "must listen on port "+ports[0])

		// The test listens in place of the child.
		application, err := net.Listen("tcp", "127.0.0.1:"+ports[0])
		must(t, err)
		m.serveCaller(application)
		c.stderr.waitFor(t, "registered shop")
		m.want(m.poster(&nethttp.Transport{DisableKeepAlives: true}, "http://127.0.0.1:"+ports[1])(), "200")
	}
	if got := m.operator("discover shop").stdout; strings.Count(got, "healthy") != 2 {
		t.Errorf("want two healthy instances, got\n%s", got)
	}
	m.want(m.posterOf(m.client(client.Config{Identity: "edge"}), "http://shop/")(), "200")
}

func TestFreePortNeedsACommand(t *testing.T) {
	for _, flags := range []string{"--port 0", "--port 8000 --forward 127.0.0.1:0"} {
		run(t, "127.0.0.1:1", "run web "+flags).wantError(exitUsage, "already running")
	}
}

// The user has added --forward, but the application still listens at its old port.
func TestPlainPortIsNotRegisteredAsMutualTLS(t *testing.T) {
	m := startSecureMesh(t)
	port := testutil.FreePorts(t, 0, 1)
	wait, exit := exitOnRequest(t)
	line := fmt.Sprintf("run web --port %d --forward 127.0.0.1:%d%s -- sh -c", port, port+1, m.token("--service web"))
	c := start(t, m.addr, line, "echo started; "+wait)
	c.stdout.waitFor(t, "started")
	plain, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
	must(t, err)
	defer plain.Close()
	time.Sleep(time.Second) // The registration would happen in this time.
	m.operator("discover web").wantError(exitNotFound)
	exit()
	c.wantStatus(exitOK)
}

// exposedApplication listens at all addresses. It returns its address, and a command line that forwards to it.
func (m secureMesh) exposedApplication() (address, line string) {
	if runtime.GOOS != "linux" {
		m.t.Skip("only Linux lists its sockets")
	}
	port := testutil.FreePorts(m.t, 0, 1)
	exposed, err := net.Listen("tcp4", fmt.Sprint(":", port+1))
	must(m.t, err)
	m.serveCaller(exposed)
	return exposed.Addr().String(),
		fmt.Sprintf("run web --id w1 --port %d --forward localhost:%d --drain 100ms%s", port, port+1, m.asOperator)
}

func TestApplicationOnTheNetworkDoesNotStart(t *testing.T) {
	m := startSecureMesh(t)
	address, line := m.exposedApplication()
	run(t, m.addr, line).wantError(exitFailed, "listening on "+address, "bind it to 127.0.0.1 only")
	run(t, m.addr, line+" -- sleep 60").wantError(exitFailed, "listening on "+address)
	m.operator("why web").wantOutput("w1 crashed at startup with status 1")
	m.operator("discover web").wantError(exitNotFound)
}

func TestApplicationOnTheNetworkIsFoundWithoutProbes(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux lists its sockets")
	}
	m := startSecureMesh(t)
	port := testutil.FreePorts(t, 0, 1)
	line := fmt.Sprintf("run web --port %d --forward 127.0.0.1:%d --watch-port=false", port, port+1) + m.asOperator
	c := start(t, m.addr, line+" -- sh -c", "sleep 0.5; echo started; exec sleep 60")
	c.stdout.waitFor(t, "started")
	exposed, err := net.Listen("tcp4", fmt.Sprint(":", port+1))
	must(t, err)
	defer exposed.Close()
	c.wantStatus(exitFailed)
}

func TestApplicationOnTheNetworkIsToleratedOnlyDuringAMigration(t *testing.T) {
	m := startSecureMesh(t)
	address, line := m.exposedApplication()
	line += " --allow-plain"
	c := start(t, m.addr, line)
	c.stderr.waitFor(t, "also listening on "+address)
	const problem = "can bypass access rules: w1"
	m.operator("enforce web on").wantError(exitConflict, problem)
	m.operator("enforce web on --force").wantSuccess()
	m.operator("access web").wantOutput(problem)
	c.stop(exitOK)
	run(t, m.addr, line).wantError(exitFailed, "listening on "+address)
}

func TestCacheDirectoryOfSystemdLetsAServiceStartWithoutTheRegistry(t *testing.T) {
	m := startSecureMesh(t)
	application := listen(t)
	m.serveCaller(application)
	cache := t.TempDir()
	p := program{environ: func() []string {
		return []string{"MUSTER_ADDR=" + m.addr, "CACHE_DIRECTORY=" + cache + ":/another"}
	}}
	address := fmt.Sprint("127.0.0.1:", testutil.FreePorts(t, 0))
	line := fmt.Sprintf("run web --address 127.0.0.1 --port %s --forward %s --allow-plain --drain 100ms%s",
		strings.TrimPrefix(address, "127.0.0.1:"), application.Addr(), m.token("--service web"))
	c := startCLI(t, p, line)
	c.stderr.waitFor(t, "registered web")
	c.stop(exitOK)

	// The forwarder admits nobody without its certificate and its rules.
	m.stopNode()
	c = startCLI(t, p, line)
	plain := &nethttp.Transport{DisableKeepAlives: true, ResponseHeaderTimeout: time.Second}
	m.await(m.poster(plain, "http://"+address), "200 caller")
	c.stop(exitOK)
}

func TestDefaultIdentityDirectoryDoesNotDelayAStart(t *testing.T) {
	m := startSecureMesh(t)
	line := "run job --identity" + m.token("--identity job") + " -- echo started"
	m.stopNode()
	for _, cache := range []string{t.TempDir(), "/dev/null"} {
		p := program{environ: func() []string { return []string{"MUSTER_ADDR=" + m.addr, "CACHE_DIRECTORY=" + cache} }}
		runCLI(t, p, line).want(exitOK, "started\n")
	}
}
