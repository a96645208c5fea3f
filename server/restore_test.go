package server

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"math"
	"os"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/diskspace"
)

// newUploadNode returns a node that can only receive snapshots.
func newUploadNode(t *testing.T, reserve uint64) *Node {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	dir := t.TempDir()
	monitor, err := diskspace.NewMonitor(dir, reserve, log)
	if err != nil {
		t.Fatal(err)
	}
	return &Node{config: Config{DataDir: dir, Logger: log}, disk: monitor}
}

// emptySnapshot returns a valid snapshot without instances.
func emptySnapshot(t *testing.T) []byte {
	t.Helper()
	machine := fsm.NewMachine(store.NewState(), func() string { return "c" })
	backup, err := machine.Backup()
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if _, err := backup.WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func wantNoFiles(t *testing.T, n *Node) {
	t.Helper()
	files, err := os.ReadDir(n.config.DataDir)
	if err != nil || len(files) > 0 {
		t.Errorf("the directory has %v: %v", files, err)
	}
}

func TestUploadIsSavedWithoutAFileName(t *testing.T) {
	n := newUploadNode(t, 1)
	file, err := n.saveUpload(bytes.NewReader(emptySnapshot(t)))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	wantNoFiles(t, n)
	for range 2 {
		summary, err := inspect(file)
		if err != nil || summary.ClusterID != "c" {
			t.Fatalf("%+v: %v", summary, err)
		}
	}
}

func TestRestoreRejectsInvalidSnapshot(t *testing.T) {
	valid := emptySnapshot(t)
	flipped := bytes.Clone(valid)
	flipped[len(flipped)/2] ^= 1
	n := newUploadNode(t, 1)
	for name, body := range map[string][]byte{
		"empty": nil, "flipped bit": flipped, "truncated": valid[:len(valid)-1], "too long": append(bytes.Clone(valid), 0), "text": []byte("no snapshot"),
	} {
		_, err := n.Restore(t.Context(), codec.Client{}, bytes.NewReader(body))
		if !errors.Is(err, registry.ErrInvalid) || !strings.Contains(err.Error(), "not a complete snapshot") {
			t.Errorf("%s: error %v", name, err)
		}
	}
	wantNoFiles(t, n)
}

func TestRestoreReturnsErrorOfUpload(t *testing.T) {
	broken := errors.New("connection lost")
	n := newUploadNode(t, 1)
	upload := io.MultiReader(bytes.NewReader(emptySnapshot(t)), iotest.ErrReader(broken))
	if _, err := n.Restore(t.Context(), codec.Client{}, upload); !errors.Is(err, broken) {
		t.Errorf("error %v", err)
	}
	wantNoFiles(t, n)
}

func TestUploadDoesNotUseTheDiskReserve(t *testing.T) {
	n := newUploadNode(t, math.MaxUint64)
	if _, err := n.Restore(t.Context(), codec.Client{}, bytes.NewReader(emptySnapshot(t))); !errors.Is(err, fault.ErrDiskFull) {
		t.Errorf("error %v", err)
	}
	wantNoFiles(t, n)
}

func TestOneRestoreAtATime(t *testing.T) {
	n := newUploadNode(t, 1)
	body, client := io.Pipe()
	done := make(chan error, 1)
	go func() {
		_, err := n.Restore(context.WithoutCancel(t.Context()), codec.Client{}, body)
		done <- err
	}()
	if _, err := client.Write([]byte("the beginning")); err != nil { // returns when Restore reads it
		t.Fatal(err)
	}
	if _, err := n.Restore(t.Context(), codec.Client{}, bytes.NewReader(nil)); !errors.Is(err, fault.ErrConflict) {
		t.Errorf("the second restore returned %v", err)
	}
	if err := client.Close(); err != nil {
		t.Fatal(err)
	}
	if err := <-done; !errors.Is(err, registry.ErrInvalid) {
		t.Errorf("the first restore returned %v", err)
	}
	if _, err := n.Restore(t.Context(), codec.Client{}, bytes.NewReader(nil)); errors.Is(err, fault.ErrConflict) {
		t.Errorf("a later restore returned %v", err)
	}
}
