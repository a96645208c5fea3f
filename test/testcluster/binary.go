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

// executables has the binaries that this test process has built, because a build takes longer than most tests.
var executables struct {
	sync.Mutex
	dir   string
	built map[source]executable
}

// source is a package of the root module, and an overlay from [patch.WriteOverlay] that may be empty.
type source struct{ pkg, overlay string }

type executable struct {
	path string
	err  error
}

// Binary returns the path of the muster binary. It builds the binary once in each test process, with the race detector
// if the test uses it. Packages that use it must call [RunTests] in TestMain.
func Binary(t testing.TB) string {
	t.Helper()
	return buildBinary(t, "")
}

// Example is like [Binary] for a program in the directory examples, such as "grpc/stock".
func Example(t testing.TB, name string) string {
	t.Helper()
	return buildOnce(t, source{pkg: "./examples/" + name})
}

// buildBinary builds the binary with an overlay from [patch.WriteOverlay]. Without one, the overlay is empty.
func buildBinary(t testing.TB, overlay string) string {
	t.Helper()
	return buildOnce(t, source{"./cmd/muster", overlay})
}

func buildOnce(t testing.TB, s source) string {
	t.Helper()
	executables.Lock()
	defer executables.Unlock()
	if executables.built == nil {
		executables.built = map[source]executable{}
	}
	p, ok := executables.built[s]
	if !ok {
		p = build(s)
		executables.built[s] = p
	}
	if p.err != nil {
		t.Fatal(p.err)
	}
	return p.path
}

func build(s source) executable {
	if executables.dir == "" {
		dir, err := os.MkdirTemp("", "muster-binary")
		if err != nil {
			return executable{err: err}
		}
		executables.dir = dir
	}
	path := filepath.Join(executables.dir, fmt.Sprint(len(executables.built)), filepath.Base(s.pkg))
	return executable{path, Build(context.Background(), s.pkg, path, s.overlay)}
}

// Build builds a package of the root module into a file. The overlay may be empty. Build uses the compiler flags of the
// test, so that it finds the dependencies in the build cache.
func Build(ctx context.Context, pkg, file, overlay string) error {
	// Linking is faster without DWARF, and the version would need git.
	command := exec.CommandContext(ctx, "go", "build", "-ldflags=-s", "-buildvcs=false",
		fmt.Sprintf("-race=%t", testutil.RaceDetector),
		"-o", file)
	if overlay != "" {
		command.Args = append(command.Args, "-overlay", overlay)
	}
	command.Args = append(command.Args, pkg)
	command.Dir = "../.." // A test runs in the directory of its package.
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", pkg, err, output)
	}
	return nil
}

// RunTests runs the tests of a package, and then deletes the binaries that they have built. TestMain must return after
// it; the exit status is then that of the tests.
func RunTests(m *testing.M) {
	m.Run()
	executables.Lock()
	defer executables.Unlock()
	if executables.dir == "" {
		return
	}
	if err := os.RemoveAll(executables.dir); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
}
