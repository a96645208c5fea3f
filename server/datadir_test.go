package server

import (
	"errors"
	"io"
	"log/slog"
	"math"
	"os"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/store/datadir"
	"github.com/musterhq/muster/store/diskspace"
)

func TestDataDirectoryIsLocked(t *testing.T) {
	n := newTestNode(t, "n1")
	n.mustStart()
	second := newTestNode(t, "n2")
	second.conf.DataDir = n.conf.DataDir
	if err := second.tryStart(); !errors.Is(err, datadir.ErrInUse) || !strings.Contains(err.Error(), n.conf.DataDir) {
		t.Errorf("the second start returned %v, want ErrInUse with the directory", err)
	}
	n.register("p1")
	n.stop()
	if err := second.tryStart(); err != nil {
		t.Errorf("the first node has stopped, but the start returned %v", err)
	}
}

func TestWarningAboutExposedDataDirectory(t *testing.T) {
	n := newTestNode(t, "n1")
	n.mustStart()
	n.stop()
	if strings.Contains(n.log.String(), "chmod") {
		t.Error("a warning about a directory that the node has created")
	}
	if err := os.Chmod(n.conf.DataDir, 0o755); err != nil { //nolint:gosec // The test needs an exposed directory.
		t.Fatal(err)
	}
	n.mustStart()
	if strings.Count(n.log.String(), "chmod 700") != 1 {
		t.Error("no warning about an exposed directory")
	}
}

// newUploadNode returns a node that can only receive snapshots.
func newUploadNode(t *testing.T, reserve uint64) *Server {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	dir := t.TempDir()
	monitor, err := diskspace.NewMonitor(dir, reserve, log)
	if err != nil {
		t.Fatal(err)
	}
	return &Server{config: Config{DataDir: dir, Logger: log}, disk: monitor}
}

func wantNoFiles(t *testing.T, n *Server) {
	t.Helper()
	files, err := os.ReadDir(n.config.DataDir)
	if err != nil || len(files) > 0 {
		t.Errorf("the directory has %v: %v, want no files", files, err)
	}
}

func TestUploadIsSavedWithoutAFileName(t *testing.T) {
	n := newUploadNode(t, 1)
	file, err := n.saveUpload(strings.NewReader("snapshot"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	wantNoFiles(t, n)
	if got, err := io.ReadAll(file); err != nil || string(got) != "snapshot" {
		t.Errorf("read %q, %v, want the upload", got, err)
	}
}

func TestFailedUploadLeavesNoFile(t *testing.T) {
	broken := errors.New("connection lost")
	n := newUploadNode(t, 1)
	upload := io.MultiReader(strings.NewReader("snapshot"), iotest.ErrReader(broken))
	if _, err := n.saveUpload(upload); !errors.Is(err, broken) {
		t.Errorf("error %v, want %v", err, broken)
	}
	wantNoFiles(t, n)
}

func TestUploadDoesNotUseTheDiskReserve(t *testing.T) {
	n := newUploadNode(t, math.MaxUint64)
	if _, err := n.saveUpload(strings.NewReader("snapshot")); !errors.Is(err, fault.ErrDiskFull) {
		t.Errorf("error %v, want ErrDiskFull", err)
	}
	wantNoFiles(t, n)
}
