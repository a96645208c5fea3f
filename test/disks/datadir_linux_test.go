package disks

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/durable"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/store/datadir"
	"github.com/musterhq/muster/test/testcluster"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A node stores its vote to form a cluster with WriteFile. The vote must survive, or the node could vote again.
func TestWrittenFileSurvivesAPowerFailure(t *testing.T) {
	disk := testcluster.NewDisk(t, 16)
	path := filepath.Join(disk.Path, "node.json")
	for _, want := range []string{"created", "replaced"} {
		must(t, durable.WriteFile(path, []byte(want), 0o600))
		disk.CutPower()
		disk.Restore()
		if got, err := os.ReadFile(path); string(got) != want {
			t.Errorf("the file contains %q (%v), want %q", got, err, want)
		}
	}
}

// An empty ca.key would end the cluster's ability to issue certificates.
func TestNewCASurvivesAPowerFailure(t *testing.T) {
	disk := testcluster.NewDisk(t, 16)
	dir := filepath.Join(disk.Path, "etc", "pki")
	must(t, auth.Init(dir, ""))
	disk.CutPower()
	disk.Restore()
	_, err := auth.OpenCA(dir, "")
	must(t, err)
}

func TestBecomeOwner(t *testing.T) {
	if os.Geteuid() != 0 {
		testutil.SkipUnavailable(t, "only root can change the user")
	}
	const uid, gid = 4711, 4712
	parent := t.TempDir()
	for dir := parent; dir != os.TempDir(); dir = filepath.Dir(dir) {
		if err := os.Chmod(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Chown(parent, uid, gid); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(parent, "missing", "data")
	err := datadir.BecomeOwner(path)
	defer func() {
		if err := errors.Join(syscall.Seteuid(0), syscall.Setegid(0)); err != nil {
			t.Fatal(err)
		}
	}()
	if err != nil {
		t.Fatal(err)
	}
	dir, err := datadir.Open(path)
	must(t, err)
	defer dir.Close()
	files, err := os.ReadDir(path)
	if len(files) != 1 {
		t.Fatalf("the directory has %v (%v), want the lock file", files, err)
	}
	info, err := files[0].Info()
	must(t, err)
	if owner := info.Sys().(*syscall.Stat_t); owner.Uid != uid || owner.Gid != gid {
		t.Errorf("the file belongs to %d:%d, want %d:%d", owner.Uid, owner.Gid, uid, gid)
	}
}
