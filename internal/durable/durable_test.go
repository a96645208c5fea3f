package durable

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantNames(t *testing.T, dir string, want ...string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	must(t, err)
	var got []string
	for _, entry := range entries {
		got = append(got, entry.Name())
	}
	if !slices.Equal(got, want) {
		t.Errorf("the directory has %q, want %q", got, want)
	}
}

func wantContent(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); string(got) != want {
		t.Errorf("%s has %q (%v), want %q", path, got, err, want)
	}
}

func TestFailureReplacesNoFile(t *testing.T) {
	failure := errors.New("disk full")
	key := File{Name: "key", Mode: 0o600, Write: Bytes([]byte("new"))}
	broken := File{Name: "certificate", Mode: 0o644, Write: func(io.Writer) error { return failure }}
	dir := t.TempDir()
	must(t, WriteFile(filepath.Join(dir, "key"), []byte("old"), 0o600))

	for _, err := range []error{
		Replace(dir, nil, key, broken),
		Replace(dir, func(staging string) error {
			wantContent(t, filepath.Join(staging, "key"), "new")
			return failure
		}, key),
	} {
		if !errors.Is(err, failure) {
			t.Errorf("got %v, want %v", err, failure)
		}
	}
	wantContent(t, filepath.Join(dir, "key"), "old")
	wantNames(t, dir, "key")
}

func TestNewFileDoesNotInheritTheMode(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, os.WriteFile("key", nil, 0o644))
	must(t, WriteFile("key", []byte("secret"), 0o600))
	if info, err := os.Stat("key"); err != nil || info.Mode() != 0o600 {
		t.Errorf("got %v and %v, want the mode 0600", info, err)
	}
}

func TestPathThroughALink(t *testing.T) {
	dir := t.TempDir()
	must(t, os.MkdirAll(dir+"/real/sub", 0o700))
	must(t, os.Symlink("real/sub", dir+"/link"))
	must(t, WriteFile(dir+"/link/../file", []byte("new"), 0o600))
	wantContent(t, dir+"/real/file", "new")
}

func TestConcurrentWritersDoNotMix(t *testing.T) {
	const size = 64 << 10
	path := filepath.Join(t.TempDir(), "cache")
	var writers sync.WaitGroup
	for letter := range byte(4) {
		writers.Go(func() {
			for range 5 {
				err := WriteFile(path, bytes.Repeat([]byte{letter}, size), 0o600)
				got, _ := os.ReadFile(path)
				if err != nil || len(got) != size || bytes.Count(got, got[:1]) != size {
					t.Errorf("got error %v and %d bytes, want the whole content of one writer", err, len(got))
				}
			}
		})
	}
	writers.Wait()
}

func TestAbandonedFilesAreRemoved(t *testing.T) {
	dir := t.TempDir()
	long := time.Now().Add(-abandonedAfter - time.Minute)
	changed := map[string]time.Time{stagingPrefix + "1": long, stagingPrefix + "2": time.Now(), "old": long}
	for name, at := range changed {
		must(t, os.MkdirAll(filepath.Join(dir, name, "half"), 0o700))
		must(t, os.Chtimes(filepath.Join(dir, name), at, at))
	}
	must(t, WriteFile(filepath.Join(dir, "file"), nil, 0o600))
	wantNames(t, dir, stagingPrefix+"2", "file", "old")
}
