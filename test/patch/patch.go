// Package patch lets tests build a program with patched source code. It uses `go build -overlay`,
// so the original files are not modified.
package patch

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// SourceChange replaces text in a source file of the product or of Go's standard library, for one build only. If Old is
// empty, it adds a new file.
type SourceChange struct {
	File     string // absolute, or relative to the root of the repository
	Old, New string // Old must be in the file exactly once
}

// WriteOverlay writes a file for the flag -overlay of go build that applies the changes, and returns its path. The file
// is deleted after the test. It fails the test if a change does not match the source any more.
func WriteOverlay(t testing.TB, root string, changes []SourceChange) string {
	t.Helper()
	files, err := ApplyChanges(root, changes)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	replace := map[string]string{}
	for name, source := range files {
		from, err := filepath.Abs(absolute(root, name))
		if err != nil {
			t.Fatal(err)
		}
		to := filepath.Join(dir, strings.ReplaceAll(name, "/", "_"))
		if err := os.WriteFile(to, []byte(source), 0o600); err != nil {
			t.Fatal(err)
		}
		replace[from] = to
	}
	b, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "overlay.json")
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// ApplyChanges returns the new content of the changed files by name. It does not change the files on disk.
func ApplyChanges(root string, changes []SourceChange) (map[string]string, error) {
	files := map[string]string{}
	for _, c := range changes {
		path := absolute(root, c.File)
		if c.Old == "" {
			if _, err := os.Stat(path); err == nil {
				return nil, fmt.Errorf("%s exists already", c.File)
			}
			files[c.File] = c.New
			continue
		}
		source, ok := files[c.File]
		if !ok {
			b, err := os.ReadFile(path) //nolint:gosec // a file of this repository
			if err != nil {
				return nil, err
			}
			source = string(b)
		}
		if n := strings.Count(source, c.Old); n != 1 {
			return nil, fmt.Errorf("%s contains this text %d times, want once; adapt the change to the source:\n%s",
				c.File, n, c.Old)
		}
		files[c.File] = strings.Replace(source, c.Old, c.New, 1)
	}
	return files, nil
}

func absolute(root, file string) string {
	if filepath.IsAbs(file) {
		return file
	}
	return filepath.Join(root, file)
}
