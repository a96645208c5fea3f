package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/history"
)

// TestWriteFormats writes the files of a new version:
//
//	MUSTER_WRITE_FORMATS=0.2 go test ./server -run TestWriteFormats
//
// Without the variable it discards them, so that it still works when it is needed.
func TestWriteFormats(t *testing.T) {
	version, dir := os.Getenv("MUSTER_WRITE_FORMATS"), t.TempDir()
	if version == "" {
		writeFormats(t, dir, "test")
		return
	}
	if !regexp.MustCompile(`^\d+\.\d+$`).MatchString(version) {
		t.Fatalf("MUSTER_WRITE_FORMATS is %q, want a version such as 0.2", version)
	}
	to := filepath.Join(formatsDir, version)
	if _, err := os.Stat(to); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("%s exists, and the files of a released version never change: choose the next version", to)
	}
	writeFormats(t, dir, version)
	if t.Failed() {
		return
	}
	if err := os.CopyFS(to, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
}

// writeFormats runs a node that makes all kinds of changes twice: for its Raft snapshot, and for the log after it.
func writeFormats(t *testing.T, dir, version string) {
	today := time.Now().Truncate(24 * time.Hour)
	simulate(t, func(t *testing.T, network *testNetwork) {
		time.Sleep(time.Until(today))
		n := network.newFormatsNode()
		n.conf.DataDir, n.conf.Version = filepath.Join(dir, "data"), version
		n.mustStart()
		operator := &auth.Token{
			Name: "operator", Hash: auth.Secret(storedSecret).Hash(), Permissions: auth.Permissions{Operator: true},
		}
		if _, err := (RaftLog{n.member}).Propose(t.Context(), fsm.CreateToken(operator)); err != nil {
			t.Fatal(err)
		}
		n.registerChecks()
		n.changeEverything("old")
		n.takeRaftSnapshot()
		n.changeEverything("new")
		n.writeWithKey()

		testutil.WriteFile(t, filepath.Join(dir, "backup.snapshot"), n.request(200, "GET /v1/cluster/snapshot", ""))
		content := n.stopAndDescribe()
		text, err := json.MarshalIndent(content, "", " ")
		if err := errors.Join(err, os.Remove(n.path("lock"))); err != nil {
			t.Fatal(err)
		}
		testutil.WriteFile(t, filepath.Join(dir, "content.json"), string(text)+"\n")
		wantNoSentences(t, dir)
	})
}

func (n *testNode) takeRaftSnapshot() {
	n.stop()
	n.conf.SnapshotThreshold = 10
	n.mustStart()
	testutil.Eventually(n.t, testTimeout, func() error {
		if len(n.snapshots()) == 0 {
			return errors.New("there is no Raft snapshot")
		}
		return nil
	})
	n.stop()
	n.conf.SnapshotThreshold = 0
	n.mustStart()
}

func (n *testNode) stopAndDescribe() storedContent {
	time.Sleep(time.Second)
	until, self := "?until="+time.Now().UTC().Format(time.RFC3339Nano), n.node.Self()
	content := storedContent{
		ClusterID: self.ClusterID, RaftID: self.RaftID,
		InBackup: n.responses("/v1/services/old?status=any", "/v1/services/new?status=any", "/v1/maintenance",
			"/v1/tokens",
			"/v1/health/service/consul-old", "/v1/health/service/consul-new", "/v1/policies/old", "/v1/policies/new"),
		NotInBackup: n.responses("/v1/services", "/v1/transitions"+until, "/v1/policies",
			"/v1/rollouts/released-new?version=2", "/v1/rollouts/released-new?version=3"),
	}
	time.Sleep(time.Second)
	machine := n.machine
	n.stop()
	state := machine.State()
	content.Time, content.Index, content.StateHash = time.Now().UTC(), state.Index, state.Hash().String()
	return content
}

// changeEverything causes every kind of command and operation, and leaves records in every table. Fields have different
// values, so that a test notices if two are swapped.
func (n *testNode) changeEverything(service string) {
	backup := n.request(200, "GET /v1/cluster/snapshot", "")
	n.request(201, "POST /v1/services/undone/instances", `{"address": "127.0.0.13", "port": 16}`)
	n.request(200, "PUT /v1/cluster/snapshot", backup)
	for n.machine.RecentlyRestored() {
		time.Sleep(time.Second)
	}
	n.interruptRestore(2) // the chunk and the abort
	n.changeTokens(service)
	n.changeInstances(service)
	n.exitProcesses(service)
	n.failOver(service)
	n.changeLeases(service)
	n.changeChecks(service)
	n.changeHosts("consul-" + service)
	n.changePolicies(service)
	n.changeRollouts("released-" + service)
	n.recordIncident(service)
	n.interruptRestore(1) // The chunk stays in its table.
}

// interruptRestore begins a restore that fails, and commits only some of its steps.
func (n *testNode) interruptRestore(steps int) {
	errInterrupted := errors.New("interrupted")
	propose := func(ctx context.Context, op fsm.Command) (fsm.Result, error) {
		if steps--; steps < 0 {
			return fsm.Result{}, errInterrupted
		}
		return RaftLog{n.member}.Propose(ctx, op)
	}
	upload := io.MultiReader(strings.NewReader("chunk"), iotest.ErrReader(errInterrupted))
	if _, err := fsm.Restore(n.t.Context(), propose, fsm.RestoreOptions{}, upload, fsm.Checksum{}); !errors.Is(err,
		errInterrupted) {
		n.t.Fatalf("the restore has the error %v, want %v", err, errInterrupted)
	}
}

func (n *testNode) changeTokens(name string) {
	n.request(201, "POST /v1/tokens",
		`{"name": "`+name+`", "permissions": {"read": ["r*"], "write": ["w"], "identity": ["i"], "checks": true},
		"expires_in": "48h"}`)
	n.request(201, "POST /v1/tokens", `{"name": "`+name+`-metrics", "permissions": {"metrics": true}}`)
	n.request(201, "POST /v1/tokens", `{"name": "`+name+`-backup", "permissions": {"backup": true}}`)
	created := n.request(201, "POST /v1/tokens", `{"name": "revoked", "permissions": {"metrics": true}}`)
	var revoked struct{ ID string }
	if err := json.Unmarshal([]byte(created), &revoked); err != nil {
		n.t.Fatal(err)
	}
	n.request(200, "DELETE /v1/tokens/"+revoked.ID, "")
}

func (n *testNode) changePolicies(service string) {
	path := "/v1/policies/" + service
	n.request(200, "PUT "+path, `{"split": {"1": 2}, "sticky": {"cookie": "c"}}`, "If-None-Match", "*")
	n.request(200, "PUT "+path,
		`{"split": {"": 1, "2.3": 0, "2.4": 3.07}, "sticky": {"header": "h"}, "pin_header": "p", "timeout": "5s",
		"try_timeout": "4s", "retries": 0,
		"routes": [{"prefix": "/a", "idempotent": true, "timeout": "7s", "try_timeout": "6s", "retries": 8}]}`,
		"If-Match", fmt.Sprintf(`"%d"`, n.machine.State().Registry.Policy(service).ModifyIndex), "Idempotency-Key",
		"policy-"+service)
	n.request(200, "PUT "+path+"-without-instances", `{"access": {"allow": ["e", "f*"], "enforce": true}}`)
	n.request(200, "PUT "+path+"-without-instances", `{"sticky": {"cookie": "d"}}`)
	n.request(200, "PUT "+path+"-deleted", `{"access": {"enforce": true}}`)
	n.request(200, "DELETE "+path+"-deleted", "") // The rules stay.
	n.request(200, "PUT "+path+"-deleted", `{"access": {"allow": ["a"]}}`)
	n.request(200, "DELETE "+path+"-deleted", "")
	n.request(404, "DELETE "+path+"-deleted", "", "Idempotency-Key", "no-policy-"+service)
}

func (n *testNode) recordIncident(service string) {
	open := history.Incident{
		Service: service, Begin: 1, End: 2, Calls: 4, FailedCalls: 3, Result: "5xx", Version: "5",
		Instances: []string{"full"},
	}
	ended := open
	ended.Ended = true
	ended.Incomplete = true
	ended.CallsStopped = true
	command := fsm.RecordIncidents{Incidents: []history.Incident{open, ended}}
	if _, err := (RaftLog{n.member}).Propose(n.t.Context(), command); err != nil {
		n.t.Fatal(err)
	}
}

// changeRollouts leaves a version in each state. The last rollout is paused, so that the leader ends nothing.
func (n *testNode) changeRollouts(service string) {
	path := "/v1/rollouts/" + service
	change := func(status int, action, version string) {
		n.request(status, "POST "+path+"/"+action, `{"version": "`+version+`"}`,
			"Idempotency-Key", fmt.Sprint(service, status, action, version))
	}
	register := func(version string) {
		n.request(201, "PUT /v1/services/"+service+"/instances/"+version,
			`{"address": "127.0.0.22", "port": `+version+`, "metadata": {"version": "`+version+`"}}`)
	}
	register("1")
	n.request(200, "PUT /v1/policies/"+service, `{"auto_rollout": "10h"}`)
	change(404, "abort", "0")
	change(409, "abort", "1")
	register("2")
	change(200, "abort", "2")
	n.request(409, "PUT /v1/policies/"+service, `{"auto_rollout": "0s"}`, "Idempotency-Key", "disable-"+service)
	change(200, "retry", "2")
	n.decide(service, fsm.DecideRollout{State: registry.RolloutRunning})
	n.decide(service, fsm.DecideRollout{State: registry.RolloutRunning, Capped: true})
	n.decide(service, fsm.DecideRollout{Reason: registry.RolloutReason{Code: registry.RolloutReasonStopped}})
	n.promote(service)
	register("3")
	register("4")
	for _, version := range []string{"4", "3", "2", "1"} {
		n.request(200, "DELETE /v1/services/"+service+"/instances/"+version, "")
	}
}

func (n *testNode) promote(service string) {
	figures := registry.RolloutStats{
		Calls: 1, Successful: 2, Failed: 3, Stalled: 4, ClientErrors: 5, Crashes: 6, Median: 7, P90: 8,
	}
	n.decide(service, fsm.DecideRollout{
		State:  registry.RolloutPromoted,
		Reason: registry.RolloutReason{Code: registry.RolloutReasonPassed, Canary: figures, Baseline: figures},
	})
}

func (n *testNode) decide(service string, d fsm.DecideRollout) {
	d.Service, d.ID = service, n.machine.State().Registry.Policy(service).Rollouts.Running().ID
	if _, err := (RaftLog{n.member}).Propose(n.t.Context(), d); err != nil {
		n.t.Fatal(err)
	}
}

func (n *testNode) changeInstances(service string) {
	path := "/v1/services/" + service + "/instances/"
	version := func(id string) string { return fmt.Sprintf(`"%d"`, n.instance(service, id).ModifyIndex) }
	n.request(201, "PUT "+path+"full", `{"address": "127.0.0.2", "port": 2, "registration_id": "first"}`,
		"If-None-Match", "*")
	const full = `{"address": "127.0.0.3", "port": 3, "zone": "z", "weight": 4, "identity": true,
		"tags": ["a", "b"], "metadata": {"k": "v", "l": "ü"},
		"lease": {"ttl": "23h", "deregister_after": "22h"}, "registration_id": "second"}`
	n.request(200, "PUT "+path+"full", full, "If-Match", version("full"))
	n.request(200, "PUT "+path+"full?reregister=true", full)
	n.request(200, "PUT "+path+"full/health",
		`{"status": "unhealthy", "output": "reported", "registration_id": "second"}`)
	n.request(200, "PUT "+path+"full/maintenance", `{"enabled": true, "reason": "registered"}`)

	n.request(201, "PUT "+path+"gone", `{"address": "127.0.0.4", "port": 5, "registration_id": "third"}`)
	n.request(200, "PUT "+path+"gone/maintenance", `{"enabled": true, "reason": "retained"}`)
	n.request(200, "DELETE "+path+"gone?registration_id=third&exit_status=3", "", "If-Match", version("gone"))

	n.request(201, "PUT /v1/services/"+strings.ToUpper(service)+"/instances/covered",
		`{"address": "127.0.0.20", "port": 20}`)
	n.request(200, "PUT /v1/hosts/127.0.0.20/maintenance", `{"enabled": true, "reason": "`+service+`"}`)
	n.request(200, "PUT /v1/hosts/127.0.0.21/maintenance", `{"enabled": true}`)
	n.request(200, "PUT /v1/hosts/127.0.0.21/maintenance", `{"enabled": false}`)

	n.request(404, "POST /v1/batch",
		`{"operations": [{"register": {"service": "refused", "address": "127.0.0.5", "port": 6}},
		{"deregister": {"service": "refused", "id": "unknown"}}]}`, "Idempotency-Key", "refused-"+service)
}

// exitProcesses leaves a release, a crash loop, and a start that has failed before and after the registration.
func (n *testNode) exitProcesses(service string) {
	path := "/v1/services/" + service + "/instances/looping"
	for range 2 {
		n.request(201, "PUT "+path, `{"address": "127.0.0.14", "port": 17, "metadata": {"version": "6"}}`)
		n.request(200, "DELETE "+path+"?exit_signal=SIGKILL", "")
	}
	n.request(201, "PUT "+path, `{"address": "127.0.0.14", "port": 17, "checks": [{"type": "ttl", "ttl": "1h"}]}`)
	n.request(200, "DELETE "+path+"?exit_status=0", "")
	for _, exit := range []string{`{"status": 18}`, `{"status": 18}`, `{"signal": "SIGSEGV"}`} {
		n.request(200, "POST /v1/services/"+service+"/failed-starts",
			`{"id": "unregistered", "address": "127.0.0.15", "version": "7", "exit": `+exit+`}`)
	}
}

func (n *testNode) failOver(service string) {
	for _, path := range []string{"/v1/services/" + service, "/v1/services/remote-" + service} {
		path += "/instances/cluster:west:original-0123abcd"
		n.request(201, "PUT "+path, `{"address": "127.0.0.16", "port": 19}`)
		n.request(200, "DELETE "+path, "")
	}
}

func (n *testNode) changeLeases(service string) {
	path := "/v1/services/" + service + "/instances/"
	n.request(201, "PUT "+path+"expired", `{"address": "127.0.0.6", "port": 7, "lease": {"ttl": "1s"}}`)
	n.request(201, "PUT "+path+"removed",
		`{"address": "127.0.0.7", "port": 8, "lease": {"ttl": "1s", "deregister_after": "2s"}}`)
	n.request(201, "PUT "+path+"silent",
		`{"address": "127.0.0.8", "port": 9, "checks": [{"type": "ttl", "ttl": "3s"}]}`)
	time.Sleep(10 * time.Second)
	n.request(204, "POST "+path+"expired/heartbeat", "")
	time.Sleep(10 * time.Second)
}

// registerChecks must come before the Raft snapshot.
// A node that replayed the registration would run the checks immediately.
func (n *testNode) registerChecks() {
	const checked = `{"service": "old", "id": "checked", "address": "127.0.0.10", "port": 10, "checks": [
		{"name": "web", "type": "http", "port": 11, "interval": "24h", "timeout": "3s", "rise": 2, "fall": 4,
			"path": "/p", "method": "POST",
			"headers": {"X-A": "b"}, "expect_status": 202, "expect_body": "fine", "tls": true, "tls_skip_verify": true},
		{"type": "grpc", "interval": "23h", "grpc_service": "g", "tls": true, "deregister_after": "21h"},
		{"type": "tcp", "interval": "22h"},
		{"type": "ttl", "ttl": "20h"}]}`
	var i registry.Instance
	if err := json.Unmarshal([]byte(checked), &i); err != nil {
		n.t.Fatal(err)
	}
	n.registerForbiddenChecks(i)
	time.Sleep(10 * time.Second) // The first runs find that the address is forbidden. The next ones are hours away.
}

func (n *testNode) changeChecks(output string) {
	n.request(200, "PUT /v1/services/old/instances/checked/health",
		`{"check": "ttl", "status": "warning", "output": "`+output+`"}`)
	for _, result := range []operation.UpdateCheck{
		{Check: "web", Report: registry.Report{Status: registry.Healthy, Output: output + "-answer"}},
		{Check: "tcp", Report: registry.Report{Status: registry.Warning, Output: output + "-warning"}, Preserved: true},
		{Check: "grpc", Report: registry.Report{Status: registry.Healthy}},
		{Check: "grpc", Report: registry.Report{Status: registry.Unhealthy, Output: "NOT_SERVING"}},
		{Check: "grpc", Report: registry.Report{Status: registry.Healthy}},
		{
			Check: "grpc", Report: registry.Report{Status: registry.Unhealthy, Output: output + "-timeout"},
			Reason: registry.ReasonTimeout,
		},
		{
			Check: "web", Report: registry.Report{Status: registry.Unhealthy},
			Reason: registry.ReasonDamped, HoldTime: 20,
		},
	} {
		result.Service, result.ID, result.Incarnation = "old", "checked", n.instance("old", "checked").Incarnation
		result.Cause = operation.Cause{SeenBy: []string{"n1", "n2"}}
		if _, err := n.node.Decide(n.t.Context(), n.node.LeaderTerm(), []operation.Operation{result}); err != nil {
			n.t.Fatal(err)
		}
	}
}

// changeHosts registers through Consul's API, which has fields and records of its own.
func (n *testNode) changeHosts(service string) {
	n.request(200, "PUT /v1/agent/service/register",
		`{"Name": "`+service+`", "ID": "agent-`+service+`", "Address": "127.0.0.11", "Port": 12,
		"Weights": {"Passing": 13, "Warning": 14}, "EnableTagOverride": true,
		"Check": {"CheckID": "check-`+service+
			`", "Name": "named", "Notes": "noted", "TTL": "19h", "Status": "passing"}}`)
	host := `"Node": "host-` + service + `", "Address": "127.0.0.12", "NodeMeta": {"rack": "r1"}`
	n.request(200, "PUT /v1/catalog/register",
		`{`+host+`, "Service": {"Service": "`+service+`", "Port": 15, "Tags": ["t", "t"]}}`)
	n.request(200, "PUT /v1/catalog/register",
		`{`+host+`, "Check": {"Name": "disk", "Status": "critical", "Output": "full"}}`)
	for _, reason := range []string{"started", "changed"} { // The record gets two different indexes.
		n.request(200, "PUT /v1/hosts/host-"+service+"/maintenance", `{"enabled": true, "reason": "`+reason+`"}`)
	}
}

func (n *testNode) instance(service, id string) *registry.Instance {
	n.t.Helper()
	i, err := n.machine.State().Registry.Instance(service, id)
	if err != nil {
		n.t.Fatal(err)
	}
	return i
}
