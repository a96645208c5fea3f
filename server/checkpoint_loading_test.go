package server

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/musterhq/muster/store/datadir"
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
