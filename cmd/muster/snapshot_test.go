package main

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	nethttp "net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/api"
)

// describePayments returns the description of a snapshot of [servePayments]. The size depends on the times in it.
func describePayments(snapshot []byte) string {
	return fmt.Sprintf("3 instances of 2 services at index 3 of cluster C1, %d B", len(snapshot))
}

// servePayments returns the URL of a registry with three instances of two services.
func servePayments(t *testing.T) string {
	t.Helper()
	addr := serveCluster(t)
	for _, instance := range []string{"payments --port 1", "payments --port 2", "orders --port 3"} {
		run(t, addr, "register --address 10.0.0.7 "+instance).wantSuccess()
	}
	return addr
}

// saveSnapshot saves a snapshot of that registry.
func saveSnapshot(t *testing.T) (path string, content []byte) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "backup.snapshot")
	r := run(t, servePayments(t), "snapshot save "+path).wantSuccess()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	r.want(exitOK, "saved "+describePayments(content)+" to "+path+"\n")
	return path, content
}

func wantNoPartialFile(t *testing.T, path string) {
	t.Helper()
	if _, err := os.Stat(path + ".part"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the partial file: %v, want that it does not exist", err)
	}
}

func TestSnapshotSaveAndRestore(t *testing.T) {
	path, _ := saveSnapshot(t)
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("got %v, %v, want a file with mode 0600", info, err)
	}
	wantNoPartialFile(t, path)

	addr := serveCluster(t)
	run(t, addr, "snapshot restore "+path).want(exitOK, "restored 3 instances of 2 services from "+path+" (index 2)\n")
	run(t, addr, "services").want(exitOK, `
SERVICE   INSTANCES  HEALTHY  TAGS
orders    1          1        -
payments  2          2        -
`)
	run(t, addr, "snapshot restore -o json "+path).want(exitOK, `
{
  "index": 4,
  "instances": 3,
  "services": 2
}
`)

	r := run(t, addr, "snapshot save -")
	if summary, err := fsm.Inspect(strings.NewReader(r.stdout)); err != nil || summary.Instances != 3 || r.status != exitOK {
		t.Errorf("status %d, %d instances, %v, want status 0 and 3 instances", r.status, summary.Instances, err)
	}
	if !strings.HasPrefix(r.stderr, "saved 3 instances of 2 services") {
		t.Errorf("got the message %s, want 3 instances of 2 services", r.stderr)
	}
}

func TestSnapshotInspectAndVerify(t *testing.T) {
	path, content := saveSnapshot(t)
	size := strconv.Itoa(len(content))
	addr := unusedAddress(t) // These commands need no cluster.
	run(t, addr, "snapshot verify "+path).want(exitOK, path+" is valid: "+describePayments(content)+"\n")
	table := run(t, addr, "snapshot inspect "+path).wantSuccess().stdout
	for _, lines := range []string{
		"format      1\ncluster     C1\nindex       3\nterm        1\ninstances   3\nservices    2\nsize        " + size + " B\n",
		"SERVICE   INSTANCES  INDEX\norders    1          3\npayments  2          2\n",
	} {
		if !strings.Contains(table, lines) {
			t.Errorf("%q is missing in\n%s", lines, table)
		}
	}

	text := run(t, addr, "snapshot inspect -o json "+path).wantSuccess().stdout
	summary := decode(t, formatJSON, text).(map[string]any)
	if hash, _ := summary["sha256"].(string); len(hash) != 64 || summary["cluster_id"] != "C1" {
		t.Errorf("got %s, want a SHA-256 and the cluster C1", text)
	}
	for _, part := range []string{`"index": 3`, `"instances": 3`, `"bytes": ` + size, `"name": "payments"`} {
		if !strings.Contains(text, part) {
			t.Errorf("%s is missing in %s", part, text)
		}
	}
	run(t, addr, "snapshot verify -o json "+path).want(exitOK, text)
	saved := run(t, servePayments(t), "snapshot save -o json "+path).wantSuccess().stdout
	run(t, addr, "snapshot inspect -o json "+path).want(exitOK, saved)
}

func TestDamagedSnapshotFile(t *testing.T) {
	path, content := saveSnapshot(t)
	flipped := bytes.Clone(content)
	flipped[len(flipped)-20] ^= 4
	addr := serveCluster(t)
	for name, test := range map[string]struct {
		content []byte
		message string
	}{
		"flipped bit": {flipped, "checksum"},
		"truncated":   {content[:len(content)-7], "cut off"},
		"longer":      {append(bytes.Clone(content), 'x'), "cut off"},
		"empty":       {nil, "trailer is missing"},
		"text":        {[]byte("this is a text and not a snapshot"), "corrupt record"},
	} {
		t.Run(name, func(t *testing.T) {
			if err := os.WriteFile(path, test.content, 0o600); err != nil {
				t.Fatal(err)
			}
			for _, command := range []string{"verify", "inspect", "restore"} {
				run(t, addr, "snapshot "+command+" "+path).wantError(exitFailed, path+" is not a valid snapshot", test.message)
			}
		})
	}
	run(t, addr, "services").want(exitOK, "SERVICE  INSTANCES  HEALTHY  TAGS\n")
}

func TestFailedSaveKeepsOldFile(t *testing.T) {
	path, before := saveSnapshot(t)
	noLeader := serveProblem(t, api.NewProblem(api.CodeNoLeader, "there is no leader"))
	run(t, noLeader, "snapshot save "+path).wantError(exitNoLeader, "there is no leader")
	run(t, unusedAddress(t), "snapshot save "+path).wantError(exitUnreachable, "connection refused")
	incomplete := serveHandler(t, func(w nethttp.ResponseWriter, _ *nethttp.Request) {
		w.Header().Set("Content-Length", strconv.Itoa(len(before)))
		_, _ = w.Write(before[:len(before)/2])
	})
	run(t, incomplete, "snapshot save "+path).wantError(exitFailed, "save the snapshot to", incomplete)

	if after, err := os.ReadFile(path); err != nil || !bytes.Equal(before, after) {
		t.Errorf("the file was changed, error %v, want the old content", err)
	}
	wantNoPartialFile(t, path)
}

func TestSnapshotErrors(t *testing.T) {
	dir := t.TempDir()
	missing := filepath.Join(dir, "missing")
	addr := serveCluster(t)
	for line, test := range map[string]struct {
		status  int
		message string
	}{
		"snapshot":                                {exitUsage, "save, restore, inspect or verify"},
		"snapshot load x":                         {exitUsage, `unknown subcommand "load"`},
		"snapshot save":                           {exitUsage, "FILE is missing: muster snapshot save FILE"},
		"snapshot verify a b":                     {exitUsage, `unexpected argument "b"`},
		"snapshot save " + dir:                    {exitUsage, "is a directory"},
		"snapshot save " + missing + "/x":         {exitFailed, "no such file or directory"},
		"snapshot inspect " + missing:             {exitFailed, "no such file or directory"},
		"snapshot restore " + missing:             {exitFailed, "no such file or directory"},
		"snapshot inspect --curl " + dir:          {exitUsage, "--curl has no effect on 'muster snapshot inspect'"},
		"snapshot verify --curl " + dir:           {exitUsage, "sends no request"},
		"snapshot save --addr ftp://x " + missing: {exitUsage, "is not a node address"},
	} {
		t.Run(line, func(t *testing.T) { run(t, addr, line).wantError(test.status, test.message) })
	}
	path, _ := saveSnapshot(t)
	for code, status := range map[api.Code]int{
		api.CodeConflict: exitConflict, api.CodeNoLeader: exitNoLeader, api.CodeTimeout: exitTimeout,
	} {
		refused := serveProblem(t, api.NewProblem(code, "the detail"))
		run(t, refused, "snapshot restore "+path).wantError(status, "the detail")
	}
}
