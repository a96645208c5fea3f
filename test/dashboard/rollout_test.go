//go:build !race

package dashboard

import (
	"fmt"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/registry"
)

// release is a real rollout of payments. Only its calls are invented.
type release struct {
	t            *testing.T
	node         string
	old, version string
	failedShare  float64
	ids          []string
}

func (r *release) start() {
	body := fmt.Sprintf(`{"version": %q, "steps": [5, 25], "step_time": "5s"}`, r.version)
	send(r.t, "PUT", r.node+api.PathRollout("payments"), body)
}

func (r *release) startInstances() {
	for n, i := range instances("payments", len(r.ids)) {
		i.ID = r.ids[n]
		i.Metadata["version"] = r.version
		register(r.t, r.node, i)
	}
}

// callUntil reports 100 calls a second until the version has a share.
func (r *release) callUntil(share float64) {
	client, err := apiclient.New(r.node)
	if err != nil {
		r.t.Fatal(err)
	}
	defer client.Close()
	for range 90 {
		time.Sleep(time.Second)
		policy, err := apiclient.Do(r.t.Context(), client, apiclient.GetPolicy("payments", apiclient.Query{}))
		if err != nil {
			r.t.Fatal(err)
		}
		if rollout := policy.Body.Rollout; rollout.State != registry.RolloutWaiting && rollout.Share == share {
			return
		}
		r.reportSecond(policy.Body)
	}
	r.t.Fatalf("%s has not reached %g%%", r.version, share)
}

func (r *release) reportSecond(p registry.Policy) {
	canary := uint64(p.Rollout.Share)
	failed := uint64(p.Rollout.Share * r.failedShare)
	report := api.CallReport{
		From: "orders", To: "payments", Period: registry.Duration(time.Second), Count: 100, Failed: failed,
	}
	add := func(version string, result api.Result, count uint64) {
		if count == 0 {
			return
		}
		latencies := []api.LatencyBucket{{UpTo: registry.Duration(20 * time.Millisecond), Count: count}}
		report.Tries = append(report.Tries,
			api.TryReport{Version: version, Result: result, Count: count, Latencies: latencies, Policy: p.ModifyIndex})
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

	good := release{t: t, node: node, old: "2.8.0", version: "2.9.0", ids: []string{"p3", "p4"}}
	good.start()
	b.await(".rollout", `^Rolling out 2\.9\.0 Waiting for a healthy instance`)
	b.await(".rollout .count", `^Started at \S+ by 127\.0\.0\.1\.`)
	b.inspect("rollout-waiting")
	good.startInstances()
	good.callUntil(25)
	b.await(".rollout", `Step 2 of 3 .* Waiting for 200 successful calls .* 25% to 2\.9\.0 75% to 2\.8\.0`)
	b.await(".steps .present", "^25%$")
	b.await(".rollout tbody", `^2\.9\.0 \d+ 0% 0% \d+ ms \d+ ms 0 The rest \d+ 0%`)
	b.await(".event.k-release", "had 25% of the calls after")
	b.inspect("rollout-running")
	good.callUntil(100)
	b.await(".rollout", `^2\.9\.0 was promoted .* 100% to 2\.9\.0 0% to 2\.8\.0 .* muster rollout payments --abort$`)
	b.inspect("rollout-promoted")

	bad := release{t: t, node: node, old: "2.9.0", version: "3.0.0", ids: []string{"p5", "p6"}, failedShare: 0.8}
	bad.start()
	bad.startInstances()
	bad.callUntil(0)
	b.await(".rollout", `^3\.0\.0 was rolled back .* calls failed \(80%\)`)
	b.await("h1", `^payments version 3\.0\.0 failing$`)
	b.await(".event.k-rollback", `payments 3\.0\.0 rolled back: `)
	b.inspect("rollout-rolled-back")
	b.show("services")
	b.await(".rollout-badge", `3\.0\.0 rolled back$`)
	b.await(".services", `version 3\.0\.0 fails 80% of its tries \(status 5xx\)`)
	b.inspect("rollout-overview")
}
