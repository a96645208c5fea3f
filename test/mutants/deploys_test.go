package mutants

import (
	"time"

	"github.com/musterhq/muster/test/patch"
)

// foundByDeploys returns a mutant for which the simulation of deploys must fail with a text.
func foundByDeploys(name, bug, want string, changes ...patch.SourceChange) mutant {
	test := productTest{
		dir: "test/deploys", name: "TestDeploys", env: []string{"MUSTER_DEPLOYS=1000", "GOGC=400"},
		want: want, search: 5 * time.Minute,
	}
	return mutant{name: name, bug: bug, changes: changes, tests: []productTest{test}}
}

func replace(file, old, replacement string) patch.SourceChange {
	return patch.SourceChange{File: file, Old: old, New: replacement}
}

var noCallsMeansIdle = replace("node/rollout/evidence.go", "case j.isIdle():", "default:")

// deployMutants take missing evidence for a verdict.
var deployMutants = []mutant{
	foundByDeploys("d1", "a refused registration counts as an outage", "ready, but not registered",
		replace("client/readiness.go", "cause := failure", "cause := errors.New(failure.Error())")),
	foundByDeploys("d2", "a closed connection counts as an outage while reads work", "ready, but not registered",
		replace("client/readiness.go", "if apiclient.IsOutage(failure) {", "if false {")),
	foundByDeploys("d3", "a restart during an outage forgets a hold", "an instance is ready, but the version",
		replace("internal/client/held/held.go", `records.load(own); state != ""`, `records.load(own); false`)),
	foundByDeploys("d4", "the end of a maintenance does not wait for the verdict", "'maintenance off' has succeeded",
		replace("internal/client/verdict/verdict.go", "isRegistered && !hasVersion {", "true || hasVersion {")),
	foundByDeploys("d5", "an empty version joins the baseline", "false claim",
		replace("internal/registry/eligible/eligible.go", "if !isPresent {", "if !isPresent || true {")),
	foundByDeploys("d6", "a node without room for reports counts no calls", "the version is",
		replace("node/heartbeat.go", "n.callMonitor.Count(reports, n.state())",
			"if n.callMonitor.Dropped() == 0 {\n\t\tn.callMonitor.Count(reports, n.state())\n\t}")),
	foundByDeploys("d7", "a canary without sticky users is accepted as idle", "the version is", noCallsMeansIdle),
	foundByDeploys("d8", "a canary that callers skip for lack of mutual TLS is accepted", "the version is unreachable",
		replace("store/catalog/versions.go", "(i.Identity || !needsIdentity)", "(true || needsIdentity)"),
		replace("node/rollout/evidence.go", "return j.rollBack(registry.RolloutReasonNoCalls)",
			"return j.skip(registry.RolloutReasonNoTraffic)")),
	foundByDeploys("d9", "every TCP connection counts as a success", "the version is failing",
		replace("internal/lb/traffic/connection.go", "\ttry := c.try\n", "\ttry := c.try\n\thasFailed = false\n")),
	foundByDeploys("d10", "a stale entry keeps its version", "false claim",
		replace("internal/registry/eligible/eligible.go", "|| !hasSeveralVersions(instances) {", "|| true {")),
	foundByDeploys("d11", "a restore disables automatic rollouts", "false claim",
		replace("fsm/what_restore_keeps.go", "if !t.follows(2) {", "if true {"),
		replace("fsm/what_restore_keeps.go", "if t.follows(2) {", "if false {")),
	foundByDeploys("d12", "disabling and enabling rollouts lifts a rejection", "false claim",
		replace("fsm/policy_command.go", "disables && t.follows(2)", "disables && false")),
	foundByDeploys("d13", "a broken canary does not get its cap back", "has no cap",
		replace("node/rollout/verdict.go", "return !j.hasPassedFirstStep &&",
			"return isCapped && !j.hasPassedFirstStep &&")),
	foundByDeploys("d14", "a canary is rejected while its machine reboots", "good versions need an operator",
		replace("node/rollout/evidence.go", "case r.canary == gone && !j.crashesMore():", "case false:")),
	foundByDeploys("d15", "an exit with status 0 counts as a crash", "good versions need an operator",
		replace("node/rollout/readings.go", "return deregister.Exit.Failed()", "return true")),
	foundByDeploys("d16", "the start of an undecided canary is extended", "extended forever",
		replace("client/hold.go", "e.Pending = !r.Progress.NeedsOperator", "e.Pending = true")),
	foundByDeploys("d17", "a restore removes live instances", "a running process has lost",
		replace("fsm/restore_leases.go", "if !t.follows(2) {", "if true {")),
	foundByDeploys("d18", "a crowd at a follower earns no grace", "a running process has lost",
		replace("node/node.go", "n.limits.connections.Crowded)",
			"func() bool { return n.LeaderTerm() != 0 && n.limits.connections.Crowded() })")),
	foundByDeploys("d19", "a crowd never ends", "a dead process keeps",
		replace("node/quota/crowd.go", "return time.Now().Before(cs.crowd.until)", "return !cs.crowd.until.IsZero()")),
}
