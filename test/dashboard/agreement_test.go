//go:build !race

package dashboard

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

// frontEnds has everything that tells whether the services of a cluster are working.
type frontEnds struct {
	*testing.T
	node          string
	browser       *browser
	notifications string // the file with the output of 'muster why --follow'
}

func startFrontEnds(t *testing.T, node string) *frontEnds {
	f := &frontEnds{T: t, node: node, browser: newBrowser(t), notifications: filepath.Join(t.TempDir(), "follow")}
	output, err := os.Create(f.notifications)
	f.must(err)
	defer output.Close()
	follow := f.command("why", "--follow", "--since=1h")
	follow.Stdout = output
	f.start(follow)
	f.browser.open(node)
	return f
}

func (f *frontEnds) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *frontEnds) command(args ...string) *exec.Cmd {
	c := exec.CommandContext(f.Context(), testcluster.Binary(f), args...)
	c.Env = append(os.Environ(), "MUSTER_ADDR="+f.node)
	c.Cancel = func() error { return c.Process.Signal(syscall.SIGTERM) }
	c.WaitDelay = 10 * time.Second
	return c
}

func (f *frontEnds) start(c *exec.Cmd) {
	f.must(c.Start())
	f.Cleanup(func() { _ = c.Wait() })
}

// application is a process under 'muster run'.
type application struct {
	supervisor *os.Process
	pid        int
}

func (f *frontEnds) run(service, id string, flags ...string) (a application) {
	f.Helper()
	file := filepath.Join(f.TempDir(), "pid")
	_, port, _ := strings.Cut(testutil.FreeAddress(f), ":")
	args := append([]string{"run", service, "--id", id, "--address=127.0.0.1", "--port", port, "--watch-port=false"},
		flags...)
	c := f.command(append(args, "--", "sh", "-c", `echo $$ >"$0"; exec sleep 600`, file)...)
	f.start(c)
	testutil.Eventually(f, timeout, func() (err error) {
		text, _ := os.ReadFile(file)
		a.pid, err = strconv.Atoi(strings.TrimSpace(string(text)))
		return err
	})
	a.supervisor = c.Process
	return a
}

// await waits until the output of something matches a regular expression, and returns it.
func (f *frontEnds) await(name, pattern string, output func() []byte) (text string) {
	f.Helper()
	want := regexp.MustCompile(pattern)
	testutil.Eventually(f, 2*timeout, func() error {
		if text = string(output()); !want.MatchString(text) {
			time.Sleep(time.Second)
			return fmt.Errorf("%s says\n%s\nwant %q", name, text, pattern)
		}
		return nil
	})
	return text
}

func (f *frontEnds) awaitCommand(line, pattern string) string {
	f.Helper()
	return f.await(line, pattern, func() []byte {
		output, _ := f.command(strings.Fields(line)...).CombinedOutput() // The doctor may find a failure.
		return output
	})
}

func (f *frontEnds) awaitResponse(path, pattern string) string {
	f.Helper()
	return f.await(path, pattern, func() []byte {
		response, _ := testcluster.Get(f.Context(), f.node+path)
		return response.Body
	})
}

func (f *frontEnds) awaitNotification(pattern string) string {
	f.Helper()
	return f.await("why --follow", pattern, func() []byte {
		text, _ := os.ReadFile(f.notifications)
		return text
	})
}

func (f *frontEnds) refuse(text, pattern string) {
	f.Helper()
	if regexp.MustCompile(pattern).MatchString(text) {
		f.Errorf("got\n%s\nwant nothing that matches %q", text, pattern)
	}
}

// agree waits until the API gives a service a condition, and all front ends show it with the same message. The
// notifications are left to the caller, because they differ with the cause.
func (f *frontEnds) agree(service string, condition api.Condition, cause api.Cause, message string) {
	f.Helper()
	causeField := ""
	if cause != "" {
		causeField = fmt.Sprintf(`,"cause":%q`, cause)
	}
	body := f.awaitResponse(api.PathConditions+"?service="+service,
		fmt.Sprintf(`"service":%q,"condition":%q%s`, service, condition, causeField))
	var list api.ConditionList
	f.must(json.Unmarshal([]byte(body), &list))
	if got := list.Services[0].Message; !strings.Contains(got, message) {
		f.Errorf("the message is %q, want %q in it", got, message)
	}
	message = regexp.QuoteMeta(message)

	f.awaitCommand("services", fmt.Sprintf(`(?m)^%s +\d+ +\d+ +%s `, service, condition))
	f.awaitResponse(api.PathServiceMetrics,
		fmt.Sprintf(`muster_service_condition\{cause=%q,condition=%q,service=%q\} 1`, cause, condition, service))
	f.browser.await(fmt.Sprintf(`.services tr.%s:has([data-step$="/%s"])`, condition, service), message)
	if condition.IsTrouble() {
		f.awaitCommand("doctor", fmt.Sprintf(`WARNING +\w+ +%s: %s: .*%s`, service, condition, message))
	} else {
		f.refuse(f.awaitCommand("doctor", "Services"), service+`: (down|degraded)`)
	}
}

func (f *frontEnds) agreeThatItWorks(service string) {
	f.Helper()
	f.agree(service, api.ConditionWorking, "", "")
}

// keepReporting sends the same reports every 5 s.
func (f *frontEnds) keepReporting(reports ...api.CallReport) {
	for n, r := range reports {
		reports[n].Period = registry.Duration(5 * time.Second)
		reports[n].Tries = []api.TryReport{
			{Result: api.ResultSuccess, Count: r.Count - r.Failed}, {Result: api.ResultServerError, Count: r.Failed},
		}
	}
	body := encode(f, api.HeartbeatRequest{Calls: reports})
	var reporter sync.WaitGroup
	f.Cleanup(reporter.Wait)
	reporter.Go(func() {
		for tick := time.Tick(5 * time.Second); f.Context().Err() == nil; <-tick {
			_, _ = testcluster.Do(f.Context(), http.MethodPost, f.node+api.PathHeartbeats, body)
		}
	})
}

func TestAllFrontEndsAgree(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]func(*testing.T){
		"the only instance crashes":  onlyInstanceCrashes,
		"a rejected version is left": rejectedVersionIsLeft,
		"a machine loses power":      machineLosesPower,
		"the registry is full":       registryIsFull,
		"a token expires":            tokenExpires,
		"the disks are full":         disksAreFull,
		"the watch stalls":           watchStalls,
		"failures spread":            failuresSpread,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

func onlyInstanceCrashes(t *testing.T) {
	f := startFrontEnds(t, startNode(t))
	shop, batch := f.run("shop", "s1"), f.run("batch", "b1")
	f.agreeThatItWorks("shop")
	f.agreeThatItWorks("batch")

	f.must(batch.supervisor.Signal(syscall.SIGTERM))
	f.must(syscall.Kill(shop.pid, syscall.SIGKILL))
	_ = f.command("run", "cart", "--id=c1", "--address=127.0.0.1", "--port=1", "--", "sh", "-c", "exit 3").Run()
	f.agree("shop", api.ConditionDown, api.CauseCrashed, "s1, crashed with SIGKILL")
	f.agree("cart", api.ConditionDown, api.CauseStartFailed, "c1 crashed at startup with status 3")
	f.awaitNotification(`down  shop is down: its last instance, s1, crashed`)
	f.refuse(f.awaitNotification(`down  cart is down`), "batch")
	f.refuse(f.awaitCommand("services", "shop")+f.awaitResponse(api.PathConditions, "shop"), "batch")
	f.browser.await(".services [data-step]", "^cart shop$")

	f.run("shop", "s1")
	f.agreeThatItWorks("shop")
	f.awaitNotification(`resolved  shop is working again`)
}

func rejectedVersionIsLeft(t *testing.T) {
	f := startFrontEnds(t, startNode(t))
	register(t, f.node, instances("payments", 1)...)
	enableRollouts(t, f.node, "payments", "1h")
	startVersion(t, f.node, "payments", "2.9.0", "p2")
	send(t, http.MethodPost, f.node+"/v1/rollouts/payments/abort", `{"version": "2.9.0"}`)
	f.agree("payments", api.ConditionWorking, "", "p2 has a rejected version and gets no traffic")
	f.awaitResponse(api.PathConditions, `"receivers":\["p1"\],"idle":\{"p2":"rejected"\}`)

	f.browser.show("services/payments")
	f.browser.click(`[aria-label="Maintenance for p1"]`)
	f.browser.await("#effect", "Only a rejected version would remain")
	f.browser.click(".confirm .main")
	f.browser.show("services")
	const message = "all traffic is going to a rejected version: 2.9.0"
	f.agree("payments", api.ConditionDegraded, api.CauseRejectedVersion, message)
	f.awaitNotification("degraded  payments is degraded: " + message)
}

func machineLosesPower(t *testing.T) {
	c := startCluster(t)
	f := startFrontEnds(t, c.Nodes[0].HTTP)
	f.run("shop", "s1")
	lost := f.run("shop", "s2")
	f.awaitCommand("services", `shop +2 +2 +working`)

	// An orderly restart is no news.
	f.must(c.Nodes[1].Stop())
	c.Nodes[1].Start()
	c.AwaitReady()

	c.Nodes[2].Kill()
	f.must(lost.supervisor.Kill())
	_ = syscall.Kill(lost.pid, syscall.SIGKILL) // It may have ended with its supervisor.
	f.agree("shop", api.ConditionDegraded, api.CauseUnhealthy, "s2 is not sending heartbeats")
	f.awaitNotification(`node  node n3 is unreachable; the cluster cannot tolerate another node failure`)
	f.refuse(f.awaitNotification(`unhealthy  shop: s2 .*has stopped sending heartbeats`), "node n2")
	f.awaitCommand("doctor", `FAILED +reachability +n3`)
	f.browser.await("#notice", "^n3 is not responding")

	c.Nodes[2].Start()
	f.run("shop", "s2")
	f.agreeThatItWorks("shop")
	f.awaitNotification(`resolved  node n3 is healthy again`)
	f.awaitNotification(`resolved  shop: s2 .*is healthy again`)
}

// The instances that are registered keep working, so only the doctor has something to say.
func registryIsFull(t *testing.T) {
	p := testcluster.PrepareProcesses(t, 1, "--bootstrap-expect", "1").Nodes[0]
	p.SetEnv("GOMEMLIMIT=64MiB")
	p.Start()
	f := startFrontEnds(t, p.HTTP)
	f.must(p.AwaitReady(t.Context()))
	register(t, f.node, instances("shop", 1)...)
	large := instances("filler", 1)[0]
	for n := range 30 {
		large.Metadata[fmt.Sprint("key", n)] = strings.Repeat("x", 500)
	}
	for n, status := 0, http.StatusOK; status < http.StatusMultipleChoices; n++ {
		large.ID = fmt.Sprint(n)
		response, err := testcluster.Do(t.Context(), http.MethodPut, instanceURL(f.node, "filler", large.ID),
			encode(t, &large))
		f.must(err)
		status = response.Status
	}
	f.awaitCommand("doctor", `WARNING +capacity +the registry is full .* new instances`)
	f.agreeThatItWorks("shop")
}

func tokenExpires(t *testing.T) {
	n := startSecureNode(t)
	f := startFrontEnds(t, n.operator)
	request := api.CreateTokenRequest{
		Name: "shop", Permissions: auth.Permissions{Write: auth.Patterns{"shop"}},
		ExpiresIn: registry.Duration(20 * time.Second),
	}
	response, err := testcluster.Do(t.Context(), http.MethodPost, f.node+api.PathTokens, encode(t, request))
	f.must(err)
	var token api.CreatedToken
	f.must(response.Decode(&token))
	file := filepath.Join(t.TempDir(), "token")
	f.must(os.WriteFile(file, []byte(token.Secret), 0o600))
	f.run("shop", "s1", "--addr", n.url, "--ca-file", filepath.Join(n.tlsDir, auth.CAFile), "--token-file", file)

	f.agree("shop", api.ConditionDown, api.CauseUnhealthy, "s1 is not sending heartbeats")
	f.awaitCommand("doctor", `WARNING +tokens +token \w+ for shop expired at .* drop out of discovery`)
	f.awaitNotification(`down  shop is down`)
}

func disksAreFull(t *testing.T) {
	c := startCluster(t)
	register(t, c.Nodes[0].HTTP, instances("shop", 1)...)
	for _, p := range c.Nodes {
		p.Kill()
		p.AddFlags("--disk-reserve", "1PiB")
	}
	for _, p := range c.Nodes {
		p.Start()
	}
	f := startFrontEnds(t, c.Nodes[0].HTTP)
	f.agreeThatItWorks("shop")
	f.refuse(f.awaitCommand("doctor", `FAILED +disk space`), "no quorum|muster recover")
	f.awaitNotification(`node  node n1 is unhealthy \(.*disk`)
	f.browser.await("#notice", "disk")
}

func watchStalls(t *testing.T) {
	node := startNode(t)
	register(t, node, instances("shop", 1)...)
	proxy := startStallingProxy(t, node)
	f := startFrontEnds(t, proxy.url)
	f.agreeThatItWorks("shop")

	proxy.stalledUpTo.Store(1000)
	report(t, node, "shop", "s1", registry.Unhealthy, "")
	f.browser.await("#notice", "has stopped sending updates")
	f.browser.await("#fresh", "^As of")
	f.agree("shop", api.ConditionDown, api.CauseUnhealthy, "s1 is reported as unhealthy")
	f.awaitNotification(`down  shop is down`)
}

func failuresSpread(t *testing.T) {
	f := startFrontEnds(t, startNode(t))
	register(t, f.node, append(instances("orders", 1), instances("payments", 1)...)...)
	f.keepReporting(api.CallReport{From: "web", To: "orders", Count: 10_000, Failed: 5_000},
		api.CallReport{From: "orders", To: "payments", Count: 10_000, Failed: 9_996})
	f.agree("payments", api.ConditionDown, api.CauseCallsFailing, ">99.9% of calls failing")
	f.agree("orders", api.ConditionDegraded, api.CauseCallsFailing, "its own calls to payments are failing")
	f.awaitResponse(api.PathConditions, `"check_first":"payments"`)
	f.awaitCommand("services", `check payments first: >99\.9% of calls failing`)
	f.awaitCommand("doctor", "Check payments first")
	f.browser.await(".lead", `^Check payments first: >99\.9% of calls failing`)
	f.browser.await(".down td.measure", `>99\.9%`)
	f.awaitNotification(`down  payments is down: >99\.9% of calls failing`)
	f.awaitNotification(`incident  orders: 50% of calls`)
}
