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
	"github.com/musterhq/muster/store/diskspace"
)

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
