package testutil

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// PackageSource returns the source code of a dependency, without its tests. A test can use it to
// notice that a new version of a library has reworded a message that Muster recognizes.
func PackageSource(t testing.TB, importPath string) string {
	t.Helper()
	RequireTools(t, "go")
	const format = `{{.Dir}}{{range .GoFiles}}{{"\n"}}{{.}}{{end}}`
	//nolint:gosec // The import path is a constant of the test.
	output, err := exec.CommandContext(t.Context(), "go", "list", "-find", "-f", format, importPath).Output()
	if err != nil {
		t.Fatalf("list the files of %s: %v", importPath, err)
	}
	dir, names, _ := strings.Cut(string(output), "\n")
	var source strings.Builder
	for name := range strings.FieldsSeq(names) {
		content, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		source.Write(content)
	}
	return source.String()
}
