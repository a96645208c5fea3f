package integration

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

// skipUnlessWorks skips a test if a command fails that needs the same privileges.
func skipUnlessWorks(t *testing.T, line ...string) {
	t.Helper()
	if output, err := exec.CommandContext(t.Context(), line[0], line[1:]...).CombinedOutput(); err != nil ||
		os.Geteuid() != 0 {
		testutil.SkipUnavailable(t, "this test needs root and %s: %v %s", line[0], err, output)
	}
}

// The script stops PID 1 when its orphan is gone. kill -0 still succeeds for a zombie.
func TestPID1ReapsOrphans(t *testing.T) {
	t.Parallel()
	skipUnlessWorks(t, "unshare", "--pid", "--fork", "true")
	const orphan = `orphan=$(sleep 0.2 >/dev/null & echo $!); while kill -0 $orphan 2>/dev/null; do sleep 0.05; ` +
		`done; kill 1`
	for command, test := range map[string]struct {
		script string
		status int
	}{
		"run": {`exec "$0" run web --port 80 --addr 127.0.0.1:1 -- sh -c 'trap "exit 7" TERM; ` + orphan +
			`; while :; do sleep 0.05; done'`, 7},
		"run with a killed child": {`exec "$0" run web --port 80 --addr 127.0.0.1:1 -- sh -c 'kill $$'`, 128 + 15},
		"server": {`(` + orphan + `) & exec "$0" server --data-dir "$1" ` +
			`--http-addr 127.0.0.1:0 --peer-addr 127.0.0.1:0 --gossip-addr 127.0.0.1:0`, 0},
	} {
		binary := testcluster.Binary(t)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		pid1 := exec.CommandContext(ctx, "sh", "-c", test.script, binary, t.TempDir())
		pid1.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID}
		output, err := pid1.CombinedOutput()
		cancel()
		if pid1.ProcessState.ExitCode() != test.status {
			t.Errorf("%s: %v, want exit status %d after the orphan was reaped\n%s", command, err, test.status, output)
		}
	}
}

// muster recover chooses its user like muster server, and then exits immediately, because the directory has no data.
func TestRootWithoutCapabilities(t *testing.T) {
	t.Parallel()
	dropAll := []string{"setpriv", "--groups", "2000", "--bounding-set", "-all", "--inh-caps", "-all"}
	skipUnlessWorks(t, append(dropAll, "true")...)
	const continues, refuses = "no node data found", "as user 995"
	for name, test := range map[string]struct {
		dirOwner, lockOwner int
		lockMode            os.FileMode
		want                string
	}{
		"volume of root":                 {0, 0, 0o600, continues},
		"volume of another user":         {995, 0, 0o600, continues},
		"files shared with the group":    {995, 995, 0o660, continues},
		"private files":                  {995, 995, 0o600, refuses},
		"private files in root's volume": {0, 995, 0o600, refuses},
		"link of another user":           {995, 995, 0o660, refuses},
	} {
		dir := t.TempDir()
		lock := filepath.Join(dir, "lock")
		if err := errors.Join(
			os.WriteFile(lock, nil, 0o600), os.Chown(lock, test.lockOwner, 2000), os.Chmod(lock, test.lockMode),
			os.Chown(dir, test.dirOwner, 2000), os.Chmod(dir, 0o770),
		); err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(name, "link") {
			if err := os.Symlink("elsewhere", filepath.Join(dir, "node.json.new")); err != nil {
				t.Fatal(err)
			}
		}
		args := slices.Concat(dropAll[1:], []string{testcluster.Binary(t), "recover", "--data-dir", dir})
		output, _ := exec.CommandContext(t.Context(), dropAll[0], args...).CombinedOutput()
		if !strings.Contains(string(output), test.want) {
			t.Errorf("%s: got %s, want %q", name, output, test.want)
		}
	}
}
