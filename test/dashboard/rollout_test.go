//go:build !race

package dashboard

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

func enableRollouts(t *testing.T, node, service, duration string) {
	send(t, "PUT", node+api.PathPolicy(service), fmt.Sprintf(`{"auto_rollout": %q}`, duration))
}

// started gives each instance its own port, so that none makes another one's entry stale.
var started atomic.Int32

func startVersion(t *testing.T, node, service, version string, ids ...string) {
	for n, i := range instances(service, len(ids)) {
		i.ID, i.Port = ids[n], 9000+int(started.Add(1))
		i.Metadata["version"] = version
		register(t, node, i)
	}
}

// release is a real rollout of payments. Only its calls are invented.
type release struct {
	t            *testing.T
	node         string
	old, version string
	failedShare  float64
	ids          []string
}

func (r *release) start() { startVersion(r.t, r.node, "payments", r.version, r.ids...) }

// callUntil reports 100 calls a second until the rollout is as wanted.
func (r *release) callUntil(isWanted func(api.Rollout) bool) {
	client, err := apiclient.New(r.node)
	if err != nil {
		r.t.Fatal(err)
	}
	defer client.Close()
	for range 90 {
		time.Sleep(time.Second)
		rollout, err := apiclient.Do(r.t.Context(), client, apiclient.GetRollout("payments", r.version))
		if err != nil {
			r.t.Fatal(err)
		}
		if isWanted(rollout.Body) {
			return
		}
		r.reportSecond(rollout.Body)
	}
	r.t.Fatalf("the rollout of %s does not advance", r.version)
}

func hasEnded(r api.Rollout) bool { return r.Progress == nil }

func (r *release) reportSecond(rollout api.Rollout) {
	canary := uint64(rollout.Share)
	failed := uint64(rollout.Share * r.failedShare)
	report := api.CallReport{
		From: "orders", To: "payments", Period: registry.Duration(time.Second), Count: 100, Failed: failed,
	}
	add := func(version string, result api.Result, count uint64) {
		if count == 0 {
			return
		}
		latencies := []api.LatencyBucket{{UpTo: registry.Duration(20 * time.Millisecond), Count: count}}
		report.Tries = append(report.Tries,
			api.TryReport{Version: version, Result: result, Count: count, Latencies: latencies, Policy: rollout.ID})
	}
	add(r.old, api.ResultSuccess, 100-canary)
	add(r.version, api.ResultSuccess, canary-failed)
	add(r.version, api.ResultServerError, failed)
	for n, id := range r.ids[:min(int(failed), len(r.ids))] {
		report.Instances = append(report.Instances, api.InstanceFailures{
			ID: id, FailedTries: failed / 2, Cause: "status 500", Failing: n == 0,
			SuccessesElsewhere: 100 - canary, SuccessesAtOtherVersions: 100 - canary,
		})
	}
	reportCalls(r.t, r.node, report)
}

func TestRolloutIsShownUntilItsVerdict(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, append(instances("payments", 2), instances("orders", 2)...)...)
	b.open(node)
	b.show("services/payments")

	enableRollouts(t, node, "payments", "30s")
	b.await(".policy", `Automatic rollouts 30s per rollout Accepted versions 2\.8\.0$`)

	good := release{t: t, node: node, old: "2.8.0", version: "2.9.0", ids: []string{"p3"}}
	good.start()
	b.await(".rollout", `^Rolling out 2\.9\.0 Step 1 of 2\. Comparing with the baseline: \ds of 30s elapsed\. `+
		`5% to 2\.9\.0 95% to 2\.8\.0`)
	good.callUntil(func(r api.Rollout) bool { return r.Progress.Canary.Median > 0 && r.Progress.Canary.Calls > 100 })
	b.await(".rollout", `Step 2 of 2\. .* 33\.33% to 2\.9\.0 66\.67% to 2\.8\.0`)
	b.await(".steps .present", "^Fair share$")
	b.await(".rollout tbody", `^2\.9\.0 \d+ 0% 0% 0% \d+ ms \d+ ms 0 Baseline \S+ 0%`)
	b.await(".event.k-release", "began its rollout")
	b.inspect("rollout-running")
	good.callUntil(hasEnded)
	b.await(".rollout", `^2\.9\.0 was promoted .* no worse than the baseline.* Abort…$`)
	b.inspect("rollout-promoted")

	bad := release{t: t, node: node, old: "2.9.0", version: "3.0.0", ids: []string{"p5", "p6"}, failedShare: 0.8}
	bad.start()
	bad.callUntil(hasEnded)
	b.await(".rollout", `^3\.0\.0 was rolled back .* calls to the canary failed \(80%\)`)
	b.await("h1", "^payments is degraded, 3 of 5 instances available$")
	b.await(".event.k-rollback", `payments 3\.0\.0 rolled back: `)
	b.await(".policy", `Accepted versions 2\.9\.0 and 2\.8\.0 Rejected versions 3\.0\.0$`)
	b.inspect("rollout-rolled-back")
	b.show("services")
	b.await(".rollout-badge", `3\.0\.0 rolled back$`)
	b.await(".services", `version 3\.0\.0 has a failure rate of 80% per try \(status 5xx\)`)
	b.inspect("rollout-overview")
}

func TestRolloutIsChangedAfterAConfirmation(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	node := startNode(t)
	confirm := func(action, question string) {
		t.Helper()
		b.click("#" + action)
		b.await(".rollout .actions", question)
		b.click(".rollout .main")
	}
	enableRollouts(t, node, "payments", "1h")
	startVersion(t, node, "payments", "1", "p1")
	b.open(node)
	b.await(".rollout-badge", `1 accepted without a baseline comparison$`)
	b.show("services/payments")
	b.await(".rollout", `^1 was accepted without a baseline comparison .* No baseline instances were registered`)
	confirm("abort", `^Version 1 will be rejected\. .* Cancel Abort 1$`)
	b.await(".rollout .error", "no other accepted version")
	b.inspect("rollout-skipped")

	// The open question must not apply to the next version.
	startVersion(t, node, "payments", "2", "p2")
	b.await(".rollout", `^Rolling out 2 .* Abort… Promote…$`)
	confirm("abort", `Abort 2$`)
	b.await(".rollout", `^2 was rolled back .* Aborted manually.* Promote… Retry…$`)
	confirm("retry", `Retry 2$`)
	b.await(".rollout", `^Rolling out 2 `)
	send(t, "DELETE", instanceURL(node, "payments", "p1"), "")
	b.await(".rollout", `The rollout is paused.* 100% to 2 `)
	confirm("promote", `Promote 2$`)
	b.await(".rollout", `^2 was promoted `)
}

func TestServiceWithoutARolloutShowsAndRequestsNone(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, instances("payments", 2)...)
	send(t, "PUT", node+api.PathPolicy("payments"), `{"split": {"2.9.0": 5}}`)
	b.open(node + "/ui/#/services/payments")
	b.await(".policy", `^Policy Split 2\.9\.0: 5%, unlisted versions: 95%$`)
	const requests = `performance.getEntriesByType('resource').filter(r => r.name.includes('/v1/rollouts/')).length`
	b.inspect("rollout-disabled")
	if n := eval[int](b, requests); n > 0 {
		t.Errorf("got %d requests for a rollout, want none", n)
	}

	// Enabling accepts the running version, which is no rollout.
	enableRollouts(t, node, "payments", "1h")
	b.await(".policy", `Accepted versions 2\.8\.0$`)
	testutil.Eventually(t, timeout, func() error {
		if eval[int](b, requests) < 2 {
			return errors.New("the page has not read the rollout")
		}
		return nil
	})
	if eval[bool](b, `Boolean(document.querySelector('.rollout'))`) {
		t.Error("the page shows a rollout")
	}
}
