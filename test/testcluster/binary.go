package testcluster

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
)

// programs has the muster programs that this test process has built, because a build takes longer than most tests.
var programs struct {
	sync.Mutex
	dir   string
	built map[string]program // by overlay
}

type program struct {
	path string
	err  error
}

// Binary returns the path of the muster program. It builds the program once in each test process, with the race detector if the
// test uses it. Packages that use it must call [RunTests] in TestMain.
func Binary(t testing.TB) string {
	t.Helper()
	return buildBinary(t, "")
}

// buildBinary builds the program with an overlay from [patch.WriteOverlay]. Without one, the overlay is empty.
func buildBinary(t testing.TB, overlay string) string {
	t.Helper()
	programs.Lock()
	defer programs.Unlock()
	if programs.built == nil {
		programs.built = map[string]program{}
	}
	p, ok := programs.built[overlay]
	if !ok {
		p = build(overlay)
		programs.built[overlay] = p
	}
	if p.err != nil {
		t.Fatal(p.err)
	}
	return p.path
}

func build(overlay string) program {
	if programs.dir == "" {
		dir, err := os.MkdirTemp("", "muster-binary")
		if err != nil {
			return program{err: err}
		}
		programs.dir = dir
	}
	path := filepath.Join(programs.dir, fmt.Sprint(len(programs.built)), "muster")
	return program{path, Build(context.Background(), "./cmd/muster", path, overlay)}
}

// Build builds a package of the root module into a file. The overlay may be empty. Build uses the compiler flags of the test, so
// that it finds the dependencies in the build cache.
func Build(ctx context.Context, pkg, file, overlay string) error {
	// Linking is faster without DWARF, and the version would need git.
	command := exec.CommandContext(ctx, "go", "build", "-ldflags=-s", "-buildvcs=false", fmt.Sprintf("-race=%t", testutil.RaceDetector),
		"-o", file)
	if overlay != "" {
		command.Args = append(command.Args, "-overlay", overlay)
	}
	command.Args = append(command.Args, pkg)
	command.Dir = "../.." // A test runs in the folder of its package.
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", pkg, err, output)
	}
	return nil
}

// RunTests runs the tests of a package, and then deletes the programs that they have built. TestMain must return after it; the
// exit status is then that of the tests.
func RunTests(m *testing.M) {
	m.Run()
	programs.Lock()
	defer programs.Unlock()
	if programs.dir == "" {
		return
	}
	if err := os.RemoveAll(programs.dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
}
