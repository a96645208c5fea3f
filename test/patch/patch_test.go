package patch_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/musterhq/muster/test/patch"
)

func TestApplyChangesRequiresOneMatch(t *testing.T) {
	root := t.TempDir()
	for source, want := range map[string]string{"": "", "a = b": "", "a == b; a == b": "", "if a == b {": "if true {"} {
		if err := os.WriteFile(filepath.Join(root, "x.go"), []byte(source), 0o600); err != nil {
			t.Fatal(err)
		}
		files, err := patch.ApplyChanges(root, []patch.SourceChange{{File: "x.go", Old: "a == b", New: "true"}})
		if files["x.go"] != want || (err == nil) != (want != "") {
			t.Errorf("%q became %q (%v), want %q", source, files["x.go"], err, want)
		}
	}
}
