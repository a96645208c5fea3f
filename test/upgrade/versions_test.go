package upgrade

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/test/release"
	"github.com/musterhq/muster/test/testcluster"
)

const root = "../.."

func TestMain(m *testing.M) { testcluster.RunTests(m) }

// version has the programs of one version of Muster.
type version struct {
	name            string
	muster, service string // paths; see testdata/service
	commandVersion  int
}

func oldSource(t *testing.T) fs.FS {
	return release.Source(t, root, cmp.Or(os.Getenv("MUSTER_UPGRADE_FROM"), release.Commit(t, root)))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func runGo(t *testing.T, dir string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir = dir
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, output)
	}
}

func buildOld(t *testing.T) version {
	dir := t.TempDir()
	must(t, os.CopyFS(dir, oldSource(t)))
	must(t, os.CopyFS(filepath.Join(dir, "service"), os.DirFS("testdata/service")))
	runGo(t, dir, "build", "-o", "bin/", "./cmd/muster", "./service")

	source, err := os.ReadFile(filepath.Join(dir, "fsm", "command.go"))
	must(t, err)
	commandVersion, err := strconv.Atoi(string(regexp.MustCompile(`CommandVersion = (\d+)`).FindSubmatch(source)[1]))
	must(t, err)
	return version{"old", filepath.Join(dir, "bin", "muster"), filepath.Join(dir, "bin", "service"), commandVersion}
}

func buildNew(t *testing.T) version {
	service := filepath.Join(t.TempDir(), "service")
	runGo(t, ".", "build", "-o", service, "./testdata/service")
	return version{"new", testcluster.Binary(t), service, fsm.CommandVersion}
}

// A module of its own can't import internal packages, and gets the versions of libraries that a user gets.
func TestReleasedProgramsCompileUnchanged(t *testing.T) {
	released, dir := oldSource(t), t.TempDir()
	examples, err := fs.Glob(released, "examples/*/*.go")
	must(t, err)
	programs := map[string][]byte{}
	for _, name := range examples {
		if !strings.HasSuffix(name, "_test.go") {
			programs[name], err = fs.ReadFile(released, name)
			must(t, err)
		}
	}
	readme, err := fs.ReadFile(released, "README.md")
	must(t, err)
	programs["readme/main.go"] = regexp.MustCompile("(?s)```go\n(package main\n.*?)```").FindSubmatch(readme)[1]

	current, err := filepath.Abs(root)
	must(t, err)
	const module = "module example.com/user\n\ngo 1.27.0\n\nrequire github.com/musterhq/muster v0.0.0\n\n" +
		"replace github.com/musterhq/muster => %q\n"
	programs["go.mod"] = fmt.Appendf(nil, module, current)
	for name, content := range programs {
		must(t, os.MkdirAll(filepath.Join(dir, path.Dir(name)), 0o700))
		must(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	runGo(t, dir, "build", "-mod=mod", "./...")
	t.Logf("compiled %d files", len(programs)-1)
}
