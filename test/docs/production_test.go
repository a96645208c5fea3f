package docs

import (
	"encoding/json"
	"os/exec"
	"strings"
	"testing"
)

// The machines have no internet, so Caddy can't get a certificate for the name in the guide.
const (
	domainInGuide = "shop.example.com"
	domain        = "shop.local"
)

// asCIJob is put in front of a command, which then has only the credentials that the guide gives to CI.
const asCIJob = "env -u MUSTER_TLS_DIR MUSTER_CA_FILE=pki/ca.crt MUSTER_TOKEN=$(cat secrets/ci.token) "

// withStatus is put after a command that is expected to fail.
const withStatus = " 2>&1 || echo exit status $?"

const clusterWorks = "The cluster works and survives the failure of 1 more node."

// team is the terminal of a team whose shop has visitors.
type team struct {
	*shell
	guide    string
	visitors *visitors
	killed   string // the name of the leader that was killed
}

// TestFirstWeek builds the shop of the production guide on empty machines. Then it does what a team does
// in its first week, while visitors buy. While the nodes run, only orders at the bad version may fail.
func TestFirstWeek(t *testing.T) {
	if !hasMachines() {
		t.Skip("'.ci/full production' runs this test")
	}
	guide := strings.ReplaceAll(readPage(t, "docs/guides/production.md"), domainInGuide, domain)
	sh := startBash(t, exec.CommandContext(t.Context(), "on", "workstation", "bash"))
	sh.triesOnce = true
	sh.must("cd muster && sed -i s/" + domainInGuide + "/" + domain + "/ examples/production/edge/Caddyfile")
	sh.runPage(guide)

	team := &team{shell: sh, guide: guide, visitors: startVisitors(t)}
	for _, step := range []struct {
		name string
		run  func()
	}{
		{"kill the CI job of a bad version", team.killJobOfBadVersion},
		{"restart the services and the ingress", team.restartUnits},
		{"reboot a machine", func() { team.reboot("app1") }},
		{"reboot the machines while all nodes are down", team.rebootWithoutNodes},
		{"kill the leader", team.killLeader},
		{"rotate tokens", team.rotateTokens},
		{"make mistakes in deploys", team.makeMistakes},
		{"release a good version", team.releaseGoodVersion},
		{"repeat a deploy, and go back", team.repeatDeployAndGoBack},
		{"find out what has happened", team.readHistory},
		{"look at the rules and the monitoring", team.checkRulesAndMonitoring},
	} {
		step.run()
		team.visitors.wantNoFailure(step.name)
	}
}

// The bad version stays, and runs without calls during the next steps.
func (team *team) killJobOfBadVersion() {
	team.must("cp shop/shop.py good.py")
	team.must(`echo 'app.before_request(lambda: ("` + badVersionBody + `", 500))' >> shop/shop.py`)
	team.must("set -m; " + asCIJob + "./deploy.sh shop 4 > job.log 2>&1 & job=$!; set +m")
	team.await("cat job.log", "... step 1 of 2 ...")
	team.must("kill -KILL -$job")
	team.expect("muster rollout status shop -o json | grep -o '\"state\": .*'", `"state": "running",`)
	team.must("mv good.py shop/shop.py")

	team.expect("muster rollout status shop 4"+withStatus, "... shop 4 was rolled back: ... exit status 1")
	// A GET is retried on the baseline, so only orders may fail.
	failed := team.visitors.forgive("POST /orders: 500 Internal Server Error: " + badVersionBody)
	team.t.Logf("the bad version has failed %d orders", failed)
}

func (team *team) restartUnits() {
	team.must("for m in app1 app2; do ssh $m systemctl restart shop@2 payments@1 worker; done")
	team.must("ssh edge systemctl restart muster-ingress")
}

func (team *team) reboot(machine string) {
	ssh := "ssh " + machine + " "
	bootID := "$(" + ssh + "cat /proc/sys/kernel/random/boot_id)"
	team.must("before=" + bootID)
	team.must(ssh + "systemctl reboot || true") // The connection may end first.
	team.await("after="+bootID+" && test $after != $before", "")
	team.await(ssh+"systemctl is-active shop@2 shop@4 payments@1 worker", "active active active active")
}

// The callers still know the ports, and the rules and the certificates are on disk. But without the nodes,
// an instance can't tell its callers that it stops. So a POST can meet its end, and must not be repeated.
func (team *team) rebootWithoutNodes() {
	team.must("for m in n1 n2 n3; do ssh $m systemctl stop muster; done")
	team.reboot("app1")
	team.reboot("app2")
	const maxLostOrders = 10 // one second of them
	lost := team.visitors.forgive("POST /orders")
	team.t.Logf("without the nodes, the reboots have failed %d orders", lost)
	if lost > maxLostOrders {
		team.t.Errorf("want at most %d failed orders", maxLostOrders)
	}
	team.must("for m in n1 n2 n3; do ssh $m systemctl start --no-block muster; done")
	team.await("muster cluster | head -n 1", clusterWorks)
}

func (team *team) killLeader() {
	var cluster struct{ Leader string }
	status, _ := team.run("muster cluster -o json")
	if err := json.Unmarshal([]byte(status), &cluster); err != nil {
		team.t.Fatalf("read the status of the cluster: %v", err)
	}
	team.killed = cluster.Leader
	team.must("ssh " + cluster.Leader + " systemctl kill --signal KILL muster")
	team.await("ssh "+cluster.Leader+" systemctl show --value -p NRestarts -p ActiveState muster", "1 active")
	team.await("muster cluster | head -n 1", clusterWorks)
}

// rotateTokens runs the commands of the guide for the shop, and the same for the edge. The release of
// the next step shows that the edge still learns of changes.
func (team *team) rotateTokens() {
	team.must(laterBlock(team.t, team.guide))
	team.must(`muster token create edge --identity edge --read shop > secrets/edge.token
		ssh edge install -o muster-ingress -m 400 /dev/stdin /etc/muster/edge.token < secrets/edge.token
		muster token revoke --old edge`)
	team.expect("muster token list | awk '{print $2}' | grep -cE '^(shop|edge)$'", "2")
}

// makeMistakes releases a version that crashes at its start, first under the name of the running one.
// Then it deploys a version that the guide has rolled back, and one while rollouts are disabled.
func (team *team) makeMistakes() {
	team.must(`echo 'throw new Error("a mistake");' >> payments/payments.js`)
	team.expect(asCIJob+"./deploy.sh payments 1"+withStatus, "... choose a new version exit status 2")
	team.expect(asCIJob+"./deploy.sh payments 2"+withStatus, "... Error: a mistake ... exit status 1")
	team.expect("ssh app1 'ls /srv/payments; ls /etc/systemd/system | grep payments@'", "1 payments@1.service")

	team.expect(asCIJob+"./deploy.sh shop 3"+withStatus, "... 'muster rollout retry shop 3' ... exit status 1")
	team.expect("ssh app1 ls /srv/shop", "2 4")

	team.must("muster rollout disable payments")
	team.expect(asCIJob+"./deploy.sh payments 3"+withStatus, "... 'muster rollout enable payments' exit status 2")
	team.must("muster rollout enable payments")
}

// releaseGoodVersion has the default duration, and so takes four minutes.
func (team *team) releaseGoodVersion() {
	team.expect(asCIJob+"./deploy.sh shop 5", "... shop 5 was promoted: ...")
	team.wantOnlyVersion("5")
}

func (team *team) repeatDeployAndGoBack() {
	team.must(asCIJob + "./deploy.sh shop 5")
	team.wantOnlyVersion("5")
	team.must(asCIJob + "./deploy.sh shop 2")
	team.wantOnlyVersion("2")
}

func (team *team) wantOnlyVersion(version string) {
	team.t.Helper()
	team.expect("curl -s https://"+domain, `{"price":4,"version":"`+version+`"}`)
	for _, machine := range []string{"app1", "app2"} {
		team.expect("ssh "+machine+" 'ls /srv/shop; ls /etc/systemd/system/*.wants | grep shop@'",
			version+" shop@"+version+".service")
	}
	team.expect("muster discover shop --status any | cut -d ' ' -f 1", "ID app1-"+version+" app2-"+version)
}

func (team *team) readHistory() {
	history, _ := team.run("muster why --since 1h")
	team.t.Logf("muster why --since 1h\n%s", history)
	for _, event := range []string{
		"release shop 4 began its rollout",
		"rollback shop 4 rolled back: ... to the canary failed (100%)",
		"shop 4: app1-4 restarted",
		"cluster Muster ... started on " + team.killed + " after a crash",
		"release shop 5 ... promoted",
	} {
		if !hasLine(history, event) {
			team.t.Errorf("the history has no event like %q", event)
		}
	}
}

func hasLine(text, want string) bool {
	for line := range strings.Lines(text) {
		if matches(line, "..."+want+"...") {
			return true
		}
	}
	return false
}

func (team *team) checkRulesAndMonitoring() {
	for _, service := range []string{"shop", "payments", "postgres"} {
		team.expect("muster access "+service+" | head -n 1", "... This is enforced.")
	}
	team.await("curl -s http://ops:9090/api/v1/query --data-urlencode 'query=sum(up)'", `...,"6"]...`)
	team.await("curl -s http://ops:9090/api/v1/alerts", "...MusterRolloutFailed...")
	team.must("ssh ops 'muster snapshot verify /var/lib/muster-backup/$(ls /var/lib/muster-backup/ | tail -n 1)'")
	team.must("muster doctor")
}

// laterBlock returns the commands that the guide has for a later day.
func laterBlock(t *testing.T, page string) string {
	t.Helper()
	for _, block := range codeBlock.FindAllStringSubmatch(page, -1) {
		if block[1] == "later" {
			return block[3]
		}
	}
	t.Fatal("the page has no block for later")
	return ""
}
