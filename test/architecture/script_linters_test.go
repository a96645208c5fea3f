package architecture

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
)

// Slow: it installs and runs five tools.
func TestNewScriptsAreChecked(t *testing.T) {
	testutil.RequireTools(t, "git", "micromamba")
	const (
		unquoted   = "#!/bin/sh\necho $1\n"
		untypedPy  = "def double(n):\n    return 2 * n\n"
		untypedJS  = "export function double(n) {\n  return 2 * n;\n}\n"
		importsOld = "import {double} from './old.js';\n\nconsole.log(double(1));\n"
	)
	script, err := filepath.Abs(filepath.Join(root, "scripts", "lint-scripts.sh"))
	if err != nil {
		t.Fatal(err)
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		t.Fatal(err)
	}

	for _, test := range []struct{ file, content, want string }{
		{"old.sh", unquoted + "echo $2\n", ""},
		{"new.sh", unquoted, "SC2086"},
		{"a script", unquoted, "SC2086"},
		{"new.py", "import os\n", "F401"},
		{"new.py", untypedPy, "no-untyped-def"},
		{"new.py", "def double(n: int) -> int:\n    return 2 * n\n", ""},
		{"test/new.py", untypedPy, ""},
		{"test/new.js", "const unused = 1;\n", "no-unused-vars"},
		{"new.js", untypedJS, "TS7006"},
		{"new.js", importsOld, ""},
		{"test/new.js", untypedJS, ""},
	} {
		dir := t.TempDir()
		if err := os.Mkdir(filepath.Join(dir, "test"), 0o700); err != nil {
			t.Fatal(err)
		}
		writeFile(t, filepath.Join(dir, "old.sh"), []byte(unquoted))
		writeFile(t, filepath.Join(dir, "old.js"), []byte(untypedJS))
		const steps = `git init -q && git add . && git -c user.name=a -c user.email=a@example.com commit -qm old &&
			printf %s "$1" >"$2" && "$3" "$4" HEAD`
		check := exec.CommandContext(t.Context(), "sh", "-c", steps, "sh", test.content, test.file, script,
			filepath.Join(cache, "muster-interop"))
		check.Dir = dir
		output, err := check.CombinedOutput()
		if (err == nil) != (test.want == "") || !strings.Contains(string(output), test.want) {
			t.Errorf("%s with %q: got error %v, want the finding %q in:\n%s", test.file, test.content, err, test.want,
				output)
		}
	}
}
