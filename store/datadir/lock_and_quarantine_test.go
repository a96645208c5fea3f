package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

func open(t *testing.T, path string) *Dir {
	t.Helper()
	d, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.Close() })
	return d
}

func TestOpenCreatesPrivateDirectory(t *testing.T) {
	path := filepath.Join(t.TempDir(), "var", "muster")
	d := open(t, path)
	if mode, exposed, err := d.Exposed(); mode != 0o700 || exposed || err != nil {
		t.Errorf("mode %v, exposed %v, %v; want 0700 and false", mode, exposed, err)
	}
	if err := os.Chmod(path, 0o750); err != nil {
		t.Fatal(err)
	}
	if mode, exposed, err := d.Exposed(); mode != 0o750 || !exposed || err != nil {
		t.Errorf("mode %v, exposed %v, %v; want 0750 and true", mode, exposed, err)
	}
}

func TestOpenRefusesLockedDirectory(t *testing.T) {
	path := t.TempDir()
	first := open(t, path)
	_, err := Open(path)
	if !errors.Is(err, ErrInUse) || strings.Contains(err.Error(), "\n") {
		t.Fatalf("got error %q, want one line with ErrInUse", err)
	}
	for _, text := range []string{path, strconv.Itoa(os.Getpid())} {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("%q lacks %q", err, text)
		}
	}
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	open(t, path)
}

func TestOpenNamesUnusableDirectory(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	taken := t.TempDir()
	if err := errors.Join(os.WriteFile(file, nil, 0o600), os.Mkdir(filepath.Join(taken, lockName), 0o700)); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{file, taken} {
		if _, err := Open(path); err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("got error %v; want one with the path", err)
		}
	}
}

func TestQuarantine(t *testing.T) {
	dir := t.TempDir()
	directory, file := filepath.Join(dir, "raft", "snapshots", "2-17"), filepath.Join(dir, "state.db")
	if err := os.MkdirAll(directory, 0o700); err != nil {
		t.Fatal(err)
	}
	for range 2 { // The second file must not replace the first.
		if err := os.WriteFile(file, []byte("content"), 0o600); err != nil {
			t.Fatal(err)
		}
		moved, err := Quarantine(dir, file)
		if err != nil {
			t.Fatal(err)
		}
		content, err := os.ReadFile(moved)
		if string(content) != "content" || !strings.HasPrefix(filepath.Base(moved), "state.db-") {
			t.Errorf("%s has the content %q, %v; want that of the moved file", moved, content, err)
		}
		if _, err := os.Stat(file); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the file is still there: %v", err)
		}
	}
	if _, err := Quarantine(dir, directory); err != nil {
		t.Error(err)
	}
	if entries, err := os.ReadDir(filepath.Join(dir, quarantineName)); err != nil || len(entries) != 3 {
		t.Errorf("the quarantine has %v, %v; want 3 entries", entries, err)
	}
	if _, err := Quarantine(dir, directory); err == nil {
		t.Error("a missing directory was moved")
	}
}

func TestDirectoryIsAbandonedUnlessItWasClosed(t *testing.T) {
	path := t.TempDir()
	abandoned := false
	for n, crashes := range []bool{false, true, true, false, false} {
		d := open(t, path)
		if d.WasAbandoned() != abandoned {
			t.Errorf("start %d: WasAbandoned returns %t, want %t", n, d.WasAbandoned(), abandoned)
		}
		if _, err := Open(path); !errors.Is(err, ErrInUse) { // A refused process must leave the mark alone.
			t.Fatalf("got %v, want ErrInUse", err)
		}
		if err := d.Close(); err != nil { // A start that fails must not hide the crash from the next one.
			t.Fatal(err)
		}
		if d = open(t, path); d.WasAbandoned() != abandoned {
			t.Errorf("start %d, repeated: WasAbandoned returns %t, want %t", n, d.WasAbandoned(), abandoned)
		}
		d.ClearAbandoned()
		end := d.Close
		if crashes {
			end = d.lock.Close // as the kernel does
		}
		if err := end(); err != nil {
			t.Fatal(err)
		}
		abandoned = crashes
	}
}
