package upgrade

import (
	"context"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

// request is sent to one node, because a command would move on to another node after a refusal.
type request struct{ method, path, body string }

// newFeatures has the writes that need a command version after the first.
var newFeatures = map[int]request{
	2: {
		http.MethodPut, api.PathInstance("reported", "r1") + "?with_report=true",
		`{"address": "127.0.0.1", "port": 4, "reported": {"status": "healthy"}}`,
	},
}

// newRules has a check for each command version that has changed the result of an existing write. It reports whether
// a node follows the new rules, and fails the test if a write that has to work does not.
var newRules = map[int]func(*upgrade, *testcluster.Process) bool{2: (*upgrade).keepsARejection}

// keepsARejection disables the rollouts of a service while its rejected version runs.
func (u *upgrade) keepsARejection(p *testcluster.Process) bool {
	u.Helper()
	u.churned++
	service := fmt.Sprint("rules-", u.churned)
	instance := func(version string) request {
		body := fmt.Sprintf(`{"address": "127.0.0.1", "port": %s, "metadata": {"version": %[1]q}}`, version)
		return request{http.MethodPut, api.PathInstance(service, version), body}
	}
	send := func(r request) int {
		response, err := testcluster.Do(u.Context(), r.method, p.HTTP+r.path, r.body)
		must(u.T, err)
		return response.Status
	}
	for _, r := range []request{
		instance("1"), {http.MethodPut, api.PathPolicy(service), `{"auto_rollout": "1h"}`},
		instance("2"), {http.MethodPost, api.PathRollout(service) + "/abort", `{"version": "2"}`},
	} {
		if status := send(r); status >= http.StatusMultipleChoices {
			u.Fatalf("%v at %s: status %d", r, p.Name, status)
		}
	}
	status := send(request{http.MethodPut, api.PathPolicy(service), `{"auto_rollout": "0s"}`})
	if status != http.StatusOK && status != http.StatusConflict {
		u.Fatalf("disabling the rollouts at %s: status %d", p.Name, status)
	}
	for _, version := range []string{"1", "2"} { // The doctor would report the rejected version.
		send(request{http.MethodDelete, api.PathInstance(service, version), ""})
	}
	return status == http.StatusConflict
}

// upgrade is a secure cluster with clients of both versions.
type upgrade struct {
	*testing.T
	*testcluster.Processes
	older, newer *clients
	intruder     *http.Client // has an identity that may not call payments
	policy       string       // of payments, as the old command prints it
	churned      int          // how often [upgrade.churn] was called
}

func TestUpgradeAndRollbackUnderLoad(t *testing.T) {
	u := startOldCluster(t)
	n1, n2, n3 := u.Nodes[0], u.Nodes[1], u.Nodes[2]
	backup := filepath.Join(t.TempDir(), "before.snapshot")
	u.older.run("doctor")
	u.older.run("snapshot", "save", backup)

	var load sync.WaitGroup
	ctx, stopLoad := context.WithCancel(t.Context())
	defer load.Wait()
	defer stopLoad()
	u.older.startLoad(ctx, &load)
	u.newer.startLoad(ctx, &load)

	u.startUnhealthy(n1)

	t.Log("upgrading, with a rollback while one node is old")
	u.replace(n1, u.newer.version, n3) // A new node reads an old leader's snapshot.
	u.tryFeatures(false, n1)
	u.replace(n2, u.newer.version, n1)
	u.replace(n2, u.older.version, n1) // An old node reads a new node's files, and a new leader's snapshot.
	u.replace(n2, u.newer.version, n3)
	u.tryFeatures(false, n1, n2)
	u.replace(n3, u.newer.version, n2)
	u.newer.run("doctor")

	if u.newer.commandVersion == u.older.commandVersion {
		t.Log("rolling back all nodes, and upgrading them again")
		for _, v := range []version{u.older.version, u.newer.version} {
			u.replace(n1, v, n2)
			u.replace(n3, v, n2)
			u.replace(n2, v, n1)
		}
	} else {
		u.tryFeatures(true, n1, n2, n3)
		u.wantRollbackRefused(n1)
	}
	stopLoad()
	load.Wait()
	u.wantNothingLost()

	t.Log("rolling back with the backup")
	u.restoreWithOldVersion(backup)
}

// startOldCluster starts a cluster of the old version, and gives it everything that an upgrade must keep.
func startOldCluster(t *testing.T) *upgrade {
	old := buildOld(t)
	c := testcluster.PrepareProcesses(t, 3, testcluster.Secure, testcluster.StableLeader, "--bootstrap-expect=3",
		"--snapshot-threshold=20", "--trailing-logs=20", "--log-level=debug")
	for _, p := range c.Nodes {
		p.SetBinary(old.muster)
		p.Start()
	}
	c.AwaitReady()
	u := &upgrade{T: t, Processes: c, older: &clients{T: t, version: old, cluster: c}}
	operator := u.older
	token := strings.TrimSpace(operator.run("token", "create", "apps", "--write", "*", "--identity", "*"))
	u.older.token = token
	u.newer = &clients{T: t, version: buildNew(t), cluster: c, token: token}

	policy := filepath.Join(t.TempDir(), "policy.yaml")
	testutil.WriteFile(t, policy, "timeout: 7s\nroutes: [{prefix: /prices, idempotent: true}]\n")
	operator.run("policy", "payments", "-f", policy)
	u.older.start(old.service, "-name", "payments", "-version", accepted)
	u.newer.start(u.newer.service, "-name", "payments", "-version", accepted)
	u.awaitPayments(2)
	operator.run("rollout", "enable", "payments")
	u.older.start(old.service, "-name", "payments", "-version", rejected)
	u.awaitPayments(3)
	operator.run("rollout", "abort", "payments", rejected)
	operator.run("allow", "payments", "shop", "web")
	operator.run("enforce", "payments", "on", "--force")
	u.policy = operator.run("policy", "payments")
	u.intruder = u.older.startProxy("intruder")

	for range 10 {
		u.churn()
	}
	var history api.TransitionList
	u.get("/v1/transitions?limit=1", &history)
	if history.CompleteSince == nil {
		t.Fatal("the history is not full")
	}
	u.wantIntact()
	return u
}

func (u *upgrade) get(path string, body any) {
	u.Helper()
	response, err := testcluster.Get(u.Context(), u.Leader().HTTP+path)
	if err != nil || response.Status != http.StatusOK {
		u.Fatalf("GET %s: %d %s %v", path, response.Status, response.Body, err)
	}
	must(u.T, response.Decode(body))
}

func (u *upgrade) awaitPayments(want int) {
	u.Helper()
	testutil.Eventually(u, time.Minute, func() error {
		instances, err := testcluster.Instances(u.Context(), u.Leader().HTTP, "payments")
		if err == nil && len(instances) != want {
			err = fmt.Errorf("payments has %d instances, want %d", len(instances), want)
		}
		return err
	})
}

// churn adds records to the history. Once that is full, each node must evict the same ones.
func (u *upgrade) churn() {
	u.Helper()
	u.churned++
	for _, format := range []string{
		`{"register": {"service": "churn", "id": %q, "address": "127.0.0.1", "port": 1}}`,
		`{"register": {"service": "churn", "id": %q, "address": "127.0.0.1", "port": 2, "tags": ["a"]}}`,
		`{"deregister": {"service": "churn", "id": %q}}`,
	} {
		var operations []string
		for n := range 1000 {
			operations = append(operations, fmt.Sprintf(format, fmt.Sprint(u.churned, "-", n)))
		}
		testcluster.Batch(u, u.Leader().HTTP, operations)
	}
}

// replace restarts a node with a version. The node stays away until it needs a snapshot from the leader.
func (u *upgrade) replace(p *testcluster.Process, v version, leader *testcluster.Process) {
	u.Helper()
	must(u.T, p.Stop())
	u.older.run("cluster", "transfer", leader.Name)
	u.older.awaitWrites(100)
	before := len(p.Log())
	p.SetBinary(v.muster)
	p.Start()
	u.AwaitReady()
	if !strings.Contains(p.Log()[before:], "Installed remote snapshot") {
		u.Errorf("%s has got no snapshot, want that the log is compacted", p.Name)
	}
	u.churn()
	u.newer.awaitWrites(5)
	u.wantIntact()
}

// wantIntact checks that all nodes have one state, with the rules from before the upgrade. The load checks that the
// rejected version gets no call.
func (u *upgrade) wantIntact() {
	u.Helper()
	for _, c := range []*clients{u.older, u.newer} {
		c.writing.Lock()
		defer c.writing.Unlock()
	}
	for _, p := range u.Nodes {
		if !p.Running() {
			u.Fatalf("%s has exited:\n%s", p.Name, p.Log())
		}
	}
	testcluster.RequireSameState(u, u.Processes)
	if got := u.older.run("policy", "payments"); got != u.policy {
		u.Errorf("the policy is\n%s\nwant\n%s", got, u.policy)
	}
	var rollout api.Rollout
	if u.get("/v1/rollouts/payments?version="+rejected, &rollout); rollout.State != "rolled_back" {
		u.Errorf("the rejected version is %s", rollout.State)
	}
	u.wantIntruderRefused()
}

func (u *upgrade) wantIntruderRefused() {
	u.Helper()
	testutil.Eventually(u, time.Minute, func() error { // The proxy may still be starting.
		err := charge(u.intruder, "http://payments/charge")
		if err == nil {
			u.Fatal("a caller that is not allowed has reached payments")
		}
		if !strings.Contains(err.Error(), "403") {
			return err
		}
		return nil
	})
}

// tryFeatures sends the writes that the old version lacks to upgraded nodes, and checks the new rules. Both apply
// only some seconds after the last node was upgraded.
func (u *upgrade) tryFeatures(allowed bool, nodes ...*testcluster.Process) {
	u.Helper()
	for _, p := range u.Nodes {
		u.startUnhealthy(p)
	}
	for commandVersion, follows := range newRules {
		if commandVersion <= u.older.commandVersion {
			continue
		}
		for _, p := range nodes {
			testutil.Eventually(u, time.Minute, func() error {
				if follows(u, p) != allowed {
					return fmt.Errorf("%s follows the rules of version %d: %t", p.Name, commandVersion, !allowed)
				}
				return nil
			})
		}
	}
	for commandVersion, r := range newFeatures {
		if commandVersion <= u.older.commandVersion {
			continue
		}
		for _, p := range nodes {
			testutil.Eventually(u, time.Minute, func() error {
				response, err := testcluster.Do(u.Context(), r.method, p.HTTP+r.path, r.body)
				if err != nil {
					return err
				}
				succeeded := response.Status < http.StatusMultipleChoices
				wasPostponed := strings.Contains(string(response.Body), "upgrade all nodes first")
				switch {
				case succeeded && !allowed:
					u.Fatalf("%s has accepted %v before all nodes were upgraded", p.Name, r)
				case succeeded, wasPostponed && !allowed:
					return nil
				}
				return fmt.Errorf("%v at %s: %d %s", r, p.Name, response.Status, response.Body)
			})
		}
	}
}

// wantRollbackRefused tries the old version on a follower after the cluster has used a new kind of entry.
func (u *upgrade) wantRollbackRefused(p *testcluster.Process) {
	must(u.T, p.Stop())
	before := len(p.Log())
	p.SetBinary(u.older.muster)
	p.Start()
	if status := p.AwaitExit(); status == 0 || !strings.Contains(p.Log()[before:], "upgrade Muster") {
		u.Errorf("the old version exited with %d, want that it asks for an upgrade:\n%s", status, p.Log()[before:])
	}
	p.SetBinary(u.newer.muster)
	p.Start()
	u.AwaitReady()
	u.wantIntact()
}

func (u *upgrade) wantNothingLost() {
	for _, c := range []*clients{u.older, u.newer} {
		stored, err := testcluster.Instances(u.Context(), u.Leader().HTTP, c.name)
		if err != nil || int64(len(stored)) != c.writes.Load() {
			u.Errorf("%d of %d %s writes are stored; error: %v", len(stored), c.writes.Load(), c.name, err)
		}
		u.Logf("%s clients: %d calls, %d writes", c.name, c.calls.Load(), c.writes.Load())
	}
	// The history can't tell whether a lease has expired, because it has evicted its older records.
	instances, err := testcluster.Instances(u.Context(), u.Leader().HTTP, "payments")
	must(u.T, err)
	for _, i := range instances {
		if i.ModifyIndex != i.CreateIndex {
			u.Errorf("%s has changed at index %d, want that its lease has never expired", i.ID, i.ModifyIndex)
		}
	}
}

// restoreWithOldVersion takes the last way back: a new cluster of the old version, with the backup.
func (u *upgrade) restoreWithOldVersion(backup string) {
	for _, p := range u.Nodes {
		must(u.T, p.Stop())
	}
	for _, p := range u.Nodes {
		p.Wipe()
		p.SetBinary(u.older.muster)
		p.Start()
	}
	u.AwaitReady()
	u.older.run("snapshot", "restore", backup, "--tokens", "restore")
	testcluster.RequireSameState(u, u.Processes)
	u.awaitPayments(3)

	// A restore disables automatic rollouts, so the rejected version needs a share of 0.
	u.older.run("split", "payments", rejected+"=0")
	proxy := u.older.startProxy("web") // It needs the restored token.
	testutil.Eventually(u, time.Minute, func() error { return charge(proxy, "http://payments/charge") })
	u.wantIntruderRefused()
}
