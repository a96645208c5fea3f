// Package release gives tests the source of the latest release, whose commit is in .ci/released.
package release

import (
	"archive/zip"
	"bytes"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Commit returns the commit of the latest release in the repository at root.
func Commit(t testing.TB, root string) string {
	t.Helper()
	commit, err := os.ReadFile(filepath.Join(root, ".ci", "released"))
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(commit))
}

// Source returns the files of a revision of the repository at root.
func Source(t testing.TB, root, revision string) fs.FS {
	t.Helper()
	var stderr bytes.Buffer
	git := exec.CommandContext(t.Context(), "git", "-C", root, "archive", "--format=zip", "-0", revision)
	git.Stderr = &stderr
	archive, err := git.Output()
	if err != nil {
		t.Fatalf("%s: %v: %s\nIn a shallow clone, run 'git fetch --unshallow'.", git, err, &stderr)
	}
	files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// SupportedPackages returns the packages that users may import, relative to the module.
func SupportedPackages() []string {
	return []string{
		"breaker", "client", "client/grpcresolver", "client/mesh", "clienttest", "health", "lb", "registry",
	}
}
