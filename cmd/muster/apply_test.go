package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

const databases = `owner: databases
policies: {payments: {timeout: 2s}}
instances:
  - {service: Postgres, id: a, address: 127.0.0.1, port: 1, tags: [y, x], checks: [{type: ttl, ttl: 1h}]}
  - {service: redis, id: b, address: 127.0.0.1, port: 2}
`

func applyText(t *testing.T, addr, text, flags string) result {
	t.Helper()
	file := filepath.Join(t.TempDir(), "file.yaml")
	testutil.WriteFile(t, file, text)
	return run(t, addr, "apply "+flags, "-f", file)
}

func (r result) wantOutput(words ...string) {
	r.t.Helper()
	for _, word := range words {
		if !strings.Contains(r.wantSuccess().stdout, word) {
			r.t.Errorf("want %q in\n%s", word, r.stdout)
		}
	}
}

// wantNoWrite fails if the log grows during the commands.
func wantNoWrite(t *testing.T, addr, credentials string, commands func()) {
	t.Helper()
	index := func() uint64 {
		var list api.PolicyList
		if err := json.Unmarshal([]byte(run(t, addr, "policy -o json"+credentials).wantSuccess().stdout),
			&list); err != nil {
			t.Fatal(err)
		}
		return list.Index
	}
	before := index()
	commands()
	if after := index(); after != before {
		t.Errorf("the index went from %d to %d", before, after)
	}
}

func TestApplyTwiceWritesOnce(t *testing.T) {
	addr := serveCluster(t)
	wantNoWrite(t, addr, "", func() { applyText(t, addr, databases, "--dry-run").wantOutput("3 changes", "dry run") })
	applyText(t, addr, databases, "").want(exitOK, `
ACTION      SERVICE   ID  ADDRESS      DETAIL
set-policy  payments  -   -            timeout: none -> "2s"
register    Postgres  a   127.0.0.1:1  -
register    redis     b   127.0.0.1:2  -
3 changes, 0 instances unchanged
`)
	run(t, addr, "health redis b unhealthy").wantSuccess()
	wantNoWrite(t, addr, "", func() {
		applyText(t, addr, strings.Replace(databases, "y, x", "x, y", 1), "--prune").
			want(exitOK, "0 changes, 2 instances unchanged\n")
	})
	applyText(t, addr, strings.Replace(databases, "port: 2", "port: 3", 1), "").wantOutput("port: 2 -> 3", "1 change,")
}

func TestApplyWithOneWrongFieldChangesNothing(t *testing.T) {
	addr, dir := serveCluster(t), t.TempDir()
	run(t, addr, "apply -f", dir).wantError(exitUsage, "no .yaml")
	testutil.WriteFile(t, dir+"/a.yaml", databases)
	testutil.WriteFile(t, dir+"/b.yml", "owner: b\ninstances: [{service: b, address: localhost, prot: 1}]")
	wantNoWrite(t, addr, "", func() { run(t, addr, "apply -f", dir).wantError(exitUsage, "b.yml, line 2: prot") })
}

func TestApplyNamesTheEntryThatANodeRefuses(t *testing.T) {
	addr := serveCluster(t, func(c *node.Config) {
		c.CheckRefusal = func(context.Context, *registry.Instance, registry.Check) error {
			return errors.New("no probes")
		}
	})
	text := strings.Replace(databases, "port: 2", "port: 2, checks: [{type: tcp}]", 1)
	applyText(t, addr, text, "").wantError(exitUsage, "file.yaml, line 5", "would never run: no probes")
}

func TestApplyPrunesOnlyItsOwnInstances(t *testing.T) {
	addr := serveCluster(t)
	applyText(t, addr, databases, "").wantSuccess()
	run(t, addr, "register redis --id own --address 127.0.0.1 --port 9").wantSuccess()
	const empty = "owner: databases\ninstances: []\n"
	const other = "owner: other\ninstances: [{service: redis, id: b, address: 127.0.0.1, port: 2}]\n"
	wantNoWrite(t, addr, "", func() {
		applyText(t, addr, empty, "").wantOutput("use --prune to deregister it", "0 changes")
		applyText(t, addr, other, "--prune").wantError(exitConflict, "by file:databases", "together with --prune")
	})
	applyText(t, addr, empty+"---\n"+other, "--prune").wantOutput("moved from file:databases", "2 changes")
	applyText(t, addr, strings.Replace(other, "port: 2", "port: 3", 1), "").wantOutput("port: 2 -> 3")
	applyText(t, addr, "owner: other\npolicies: {}", "--prune").wantOutput("0 changes")
	waitForInstance(t, addr, "postgres", "a", false)
	run(t, addr, "discover redis -o json").wantOutput("file:other")
	applyText(t, addr, other, "--remove").wantOutput("1 change")
	waitForInstance(t, addr, "redis", "b", false)
	waitForInstance(t, addr, "redis", "own", true)
}

func TestApplyFailsUntilItOwnsAllEntries(t *testing.T) {
	const register = "register redis --address 127.0.0.1 "
	for _, test := range []struct{ other, advice, takeOver string }{
		{"--id b --port 9", "muster deregister redis b", "deregister redis b"},
		{"--id c --port 2", "muster deregister redis c", "deregister redis c"},
		{"--id b --port 2 --ttl 1h", "sends its heartbeats", "deregister redis b"},
		{
			"--id b --port 2", "--meta muster.owner=file:databases",
			register + "--id b --port 2 --meta muster.owner=file:databases",
		},
	} {
		addr := serveCluster(t)
		run(t, addr, register+test.other).wantSuccess()
		wantNoWrite(t, addr, "", func() {
			for _, flags := range []string{"", "--prune", "--dry-run", "-o json"} {
				applyText(t, addr, databases, flags).wantError(exitConflict, "line 5", test.advice)
			}
		})
		run(t, addr, test.takeOver).wantSuccess()
		applyText(t, addr, databases, "").wantSuccess()
		applyText(t, addr, databases, "--prune").want(exitOK, "0 changes, 2 instances unchanged\n")
	}
}

func TestApplyKeepsSplitAndAccess(t *testing.T) {
	addr := serveCluster(t)
	applyText(t, addr, "owner: a\npolicies: {payments: {split: {2: 5}, access: {allow: [shop]}, retries: 1}}", "").
		wantSuccess()
	applyText(t, addr, databases, "").wantOutput(`  retries: 1 -> none; timeout: none -> "2s"`)
	run(t, addr, "policy payments").wantOutput(`"2": 5`, "shop")
	wantNoWrite(t, addr, "", func() { applyText(t, addr, databases, "").wantSuccess() })
	applyText(t, addr, "owner: a\npolicies: {payments: {split: {}, access: {}}}", "").wantSuccess()
	run(t, addr, "policy payments").want(exitOK, "service: \"payments\"\n")
}

func TestApplyMoreThanOneBatch(t *testing.T) {
	addr, text := serveCluster(t), []byte("owner: a\ninstances:\n")
	for n := range api.MaxOperations + 1 {
		text = fmt.Appendf(text, "- {service: a, address: localhost, port: %d, metadata: {a: %s, b: %[2]s}}\n", n+1,
			strings.Repeat("x", 1024))
	}
	applyText(t, addr, string(text), "").wantOutput("513 changes")
	applyText(t, addr, string(text), "--remove").wantOutput("513 changes")
}

func TestRegisterWarnsAboutKeptInstances(t *testing.T) {
	addr := serveCluster(t)
	applyText(t, addr, databases, "").wantSuccess()
	kept := start(t, addr, "register web --address 127.0.0.1 --port 1 --ttl 1h --meta muster.owner=docker:h --keep")
	defer kept.stop(exitOK)
	kept.stdout.waitFor(t, "registered")
	for _, test := range [][2]string{
		{"web --ttl 1h", ""}, {"web --tag x", "another process"}, {"redis --id b", "file:databases"}, {"new", ""},
	} {
		got := run(t, addr, "register --address 127.0.0.1 --port 1 "+test[0]).stderr
		if !strings.Contains(got, test[1]) || (test[1] == "" && got != "") {
			t.Errorf("%s: got %q, want %q", test[0], got, test[1])
		}
	}
	run(t, addr, "discover web -o json").wantOutput("docker:h", `"ttl": "1h"`)
}

// Without the read, the command could take an instance away from its sync.
func TestRegisterWritesNothingAfterAFailedRead(t *testing.T) {
	node := serveNode(t, newLog(t).Join("n1", ""))
	onlyWrites := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet {
			<-r.Context().Done()
			return
		}
		node.Config.Handler.ServeHTTP(w, r)
	}))
	defer onlyWrites.Close()
	run(t, onlyWrites.URL, "register web --address 127.0.0.1 --port 1"+timeoutAfterConnecting).wantError(exitTimeout)
	run(t, node.URL, "discover web").wantError(exitNotFound)
}
