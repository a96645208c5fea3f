package main

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	nethttp "net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/fsm"
)

// describePayments returns the description of a snapshot of [servePayments]. The size depends on the times in it.
func describePayments(snapshot []byte) string {
	return fmt.Sprintf("3 instances in 2 services (cluster C1, index 3, %d B)", len(snapshot))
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
	if left, _ := filepath.Glob(filepath.Join(filepath.Dir(path), ".*")); len(left) > 0 {
		t.Errorf("got the partial files %q, want none", left)
	}
}

func TestSnapshotSaveAndRestore(t *testing.T) {
	path, _ := saveSnapshot(t)
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("got %v, %v, want a file with mode 0600", info, err)
	}
	wantNoPartialFile(t, path)

	addr := serveCluster(t)
	run(t, addr, "snapshot restore "+path).want(exitOK, "restored 3 instances in 2 services from "+path+" (index 2)\n")
	run(t, addr, "services").want(exitOK, `
SERVICE   INSTANCES  HEALTHY  CONDITION  TAGS
orders    1          1        working    -
payments  2          2        working    -
`)
	run(t, addr, "snapshot restore -o json "+path).want(exitOK, `
{
  "index": 4,
  "instances": 3,
  "services": 2
}
`)

	r := run(t, addr, "snapshot save -")
	if summary, err := fsm.Inspect(strings.NewReader(r.stdout)); err != nil || summary.Instances != 3 ||
		r.status != exitOK {
		t.Errorf("status %d, %d instances, %v, want status 0 and 3 instances", r.status, summary.Instances, err)
	}
	if !strings.HasPrefix(r.stderr, "saved 3 instances in 2 services") {
		t.Errorf("got the message %s, want 3 instances in 2 services", r.stderr)
	}
}

func TestSnapshotInspectAndVerify(t *testing.T) {
	path, content := saveSnapshot(t)
	size := strconv.Itoa(len(content))
	addr := unusedAddress(t) // These commands need no cluster.
	table := run(t, addr, "snapshot inspect "+path).wantSuccess().stdout
	for _, lines := range []string{
		"format      1\ncluster     C1\nindex       3\nterm        1\ninstances   3\nservices    2\ntokens      0\n" +
			"size        " + size + " B\n",
		"SERVICE   INSTANCES  INDEX\norders    1          3\npayments  2          2\n",
	} {
		if !strings.Contains(table, lines) {
			t.Errorf("%q is missing in\n%s", lines, table)
		}
	}

	text := run(t, addr, "snapshot inspect -o json "+path).wantSuccess().stdout
	summary := decode(t, cli.FormatJSON, text).(map[string]any)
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

func TestCorruptedSnapshotFile(t *testing.T) {
	path, content := saveSnapshot(t)
	flipped := bytes.Clone(content)
	flipped[len(flipped)-20] ^= 4
	addr := serveCluster(t)
	for name, test := range map[string]struct {
		content []byte
		message string
	}{
		"flipped bit": {flipped, "checksum"},
		"truncated":   {content[:len(content)-7], "truncated"},
		"longer":      {append(bytes.Clone(content), 'x'), "truncated"},
		"empty":       {nil, "missing snapshot trailer"},
		"text":        {[]byte("this is a text and not a snapshot"), "corrupt record"},
	} {
		t.Run(name, func(t *testing.T) {
			if err := os.WriteFile(path, test.content, 0o600); err != nil {
				t.Fatal(err)
			}
			for _, command := range []string{"verify", "inspect", "restore"} {
				run(t, addr, "snapshot "+command+" "+path).
					wantError(exitFailed, path+" is not a valid snapshot", test.message)
			}
		})
	}
	run(t, addr, "services").want(exitOK, "SERVICE  INSTANCES  HEALTHY  CONDITION  TAGS\n")
}

func TestFailedSaveKeepsOldFile(t *testing.T) {
	path, before := saveSnapshot(t)
	noLeader := serveProblem(t, api.NewProblem(api.CodeNoLeader, "there is no leader"))
	run(t, noLeader, "snapshot save "+path).wantError(exitNoLeader, "there is no leader")
	run(t, unusedAddress(t), "snapshot save "+path).wantError(exitUnreachable, "connection refused")
	incomplete := serveHandler(t, func(w nethttp.ResponseWriter, r *nethttp.Request) {
		if r.URL.Path != api.PathSnapshot {
			return
		}
		w.Header().Set("Content-Length", strconv.Itoa(len(before)))
		_, _ = w.Write(before[:len(before)/2])
	})
	run(t, incomplete, "snapshot save "+path).wantError(exitFailed, "save snapshot to", incomplete)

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
		"snapshot":                                {exitUsage, "save, restore or inspect"},
		"snapshot load x":                         {exitUsage, `unknown subcommand "load"`},
		"snapshot save":                           {exitUsage, "missing FILE; usage: muster snapshot save FILE"},
		"snapshot verify a b":                     {exitUsage, `unexpected argument "b"`},
		"snapshot save " + dir:                    {exitUsage, "is a directory"},
		"snapshot save " + missing + "/x":         {exitFailed, "no such file or directory"},
		"snapshot inspect " + missing:             {exitFailed, "no such file or directory"},
		"snapshot restore " + missing:             {exitFailed, "no such file or directory"},
		"snapshot save --addr ftp://x " + missing: {exitUsage, `node address "ftp://x"`},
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

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantSnapshotIn(t *testing.T, path string, want []byte) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s contains %q, %v, want %q", path, got, err, want)
	}
}

// inherit returns a path for a descriptor of the file, like that of a redirection in a shell.
func inherit(t *testing.T, file *os.File) string {
	t.Helper()
	descriptor, err := syscall.Dup(int(file.Fd()))
	must(t, err)
	t.Cleanup(func() { _ = syscall.Close(descriptor) })
	return "/dev/fd/" + strconv.Itoa(descriptor)
}

func newFIFO(t *testing.T) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "fifo")
	must(t, syscall.Mkfifo(path, 0o600))
	return path
}

func TestSnapshotSaveFollowsLinks(t *testing.T) {
	addr, dir := servePayments(t), t.TempDir()
	want := []byte(run(t, addr, "snapshot save -").stdout)
	must(t, os.MkdirAll(dir+"/backups/daily", 0o700))
	must(t, os.Symlink("backups/daily", dir+"/daily"))
	must(t, os.Symlink("../target", dir+"/daily/latest"))
	for range 2 { // The target is missing at first.
		run(t, addr, "snapshot save "+dir+"/daily/latest").wantSuccess()
		wantSnapshotIn(t, dir+"/backups/target", want)
	}
	run(t, unusedAddress(t), "snapshot save "+dir+"/daily/latest").wantError(exitUnreachable)
	wantSnapshotIn(t, dir+"/backups/target", want)
	if _, err := os.Readlink(dir + "/daily/latest"); err != nil {
		t.Errorf("the link was replaced: %v", err)
	}
	must(t, os.Symlink("loop", dir+"/loop"))
	run(t, addr, "snapshot save "+dir+"/loop").wantError(exitFailed, "too many levels of symbolic links")
}

// The command is like: muster snapshot save /dev/stdout >>file 2>&1
func TestSnapshotSaveToDescriptorAppendsOnlyTheSnapshot(t *testing.T) {
	addr, dir := servePayments(t), t.TempDir()
	want := "before" + run(t, addr, "snapshot save -").stdout
	must(t, os.WriteFile(dir+"/file", []byte("before"), 0o600))
	file, err := os.OpenFile(dir+"/file", os.O_WRONLY|os.O_APPEND, 0)
	must(t, err)
	defer func() { _ = file.Close() }()
	must(t, os.Symlink(inherit(t, file), dir+"/stdout"))
	p := program{stdout: file, stderr: file, environ: environment(addr)}
	if status := p.run(t.Context(), []string{"snapshot", "save", dir + "/stdout"}); status != exitOK {
		t.Errorf("exit status %d, want 0", status)
	}
	wantSnapshotIn(t, dir+"/file", []byte(want))
	// not inherited
	run(t, addr, fmt.Sprint("snapshot save /dev/fd/", file.Fd())).wantError(exitFailed, "bad file descriptor")
}

func TestSnapshotSaveFailsIfThePipeIsClosed(t *testing.T) {
	reader, writer, err := os.Pipe()
	must(t, err)
	path := inherit(t, writer)
	must(t, errors.Join(reader.Close(), writer.Close()))
	run(t, servePayments(t), "snapshot save "+path).wantError(exitFailed, "broken pipe")
}

func TestSnapshotThroughAPipe(t *testing.T) {
	from, to, fifo := servePayments(t), serveCluster(t), newFIFO(t)
	refusing := serveHandler(t, func(w nethttp.ResponseWriter, r *nethttp.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		problem := api.NewProblem(api.CodeNoLeader, "there is no leader")
		problem.Outcome = api.NotApplied
		w.WriteHeader(problem.Status)
		_ = json.NewEncoder(w).Encode(problem)
	})
	unreachable := unusedAddress(t) // Reserving a port needs the real TMPDIR.
	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	for _, command := range []string{"verify", "inspect", "restore"} {
		save := start(t, from, "snapshot save "+fifo)
		run(t, refusing+","+to, "snapshot "+command+" "+fifo).wantSuccess()
		save.wantStatus(exitOK)
	}
	run(t, to, "discover orders").wantSuccess()

	save := start(t, unreachable, "snapshot save "+fifo)
	run(t, to, "snapshot restore "+fifo).wantError(exitFailed, "is not a valid snapshot", "nothing was changed")
	save.wantStatus(exitUnreachable)
	run(t, to, "discover orders").wantSuccess()
}

func TestSnapshotCommandsCanBeInterruptedAtAPipe(t *testing.T) {
	for _, command := range []string{"save", "verify", "restore"} {
		fifo := newFIFO(t)
		start(t, unusedAddress(t), "snapshot "+command+" "+fifo).stop(exitFailed)
	}
}

func TestStaleSnapshotNeedsNoLeader(t *testing.T) {
	log := newLog(t)
	addr, path := serveNode(t, log.Join("n1", "")).URL, filepath.Join(t.TempDir(), "backup")
	run(t, addr, "register payments --address 10.0.0.7 --port 80").wantSuccess()
	log.SetLeader(nil)
	run(t, addr, "snapshot save "+path).wantError(exitNoLeader, "--stale")
	if got := run(t, addr, "snapshot save --stale "+path).
		wantSuccess().stdout; !strings.HasPrefix(got, "saved 1 instance") {
		t.Errorf("got %q, want that 1 instance is saved", got)
	}
}

// Package server checks the content of these backups.
func TestBackupOfEveryVersionIsVerifiedAndRestored(t *testing.T) {
	paths, err := filepath.Glob("../../server/testdata/formats/*/backup.snapshot")
	if err != nil || len(paths) == 0 {
		t.Fatalf("got the backups %q and the error %v, want at least one", paths, err)
	}
	for _, path := range paths {
		addr := serveCluster(t)
		run(t, addr, "snapshot verify "+path).wantSuccess()
		run(t, addr, "snapshot restore "+path).wantError(exitConflict, "--tokens")
		run(t, addr, "snapshot restore --tokens keep "+path).wantSuccess()
		if findInstance(t, addr, "keyed", "k1") == nil {
			t.Errorf("the instance k1 of %s is missing after the restore", path)
		}
	}
}

// The backup has a policy with a rollout, whose encoding has changed.
func TestBackupFromBeforeTheFirstReleaseIsRestored(t *testing.T) {
	archive, err := zip.OpenReader("../../server/testdata/prerelease/e86f66c4.zip")
	must(t, err)
	defer archive.Close()
	content, err := fs.ReadFile(archive, "backup.snapshot")
	must(t, err)
	path := filepath.Join(t.TempDir(), "backup.snapshot")
	must(t, os.WriteFile(path, content, 0o600))

	addr := serveCluster(t)
	run(t, addr, "snapshot verify "+path).wantSuccess()
	run(t, addr, "snapshot restore "+path).wantError(exitConflict, "--tokens")
	run(t, addr, "snapshot restore --tokens keep "+path).
		want(exitOK, "restored 8 instances in 4 services from "+path+" (index 5)\n")
	run(t, addr, "policy payments").want(exitOK, `
split:
  "2": 0
access:
  allow:
    - billing*
    - shop
  enforce: true
`)
}
