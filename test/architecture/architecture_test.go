// Package architecture checks rules about the repository as a whole: which package may import which, that every documented
// guarantee names a test that exists, that the links of the documentation resolve, and that the code compiles for other platforms.
package architecture

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	module = "github.com/musterhq/muster"
	root   = "../.."
)

// layers lists the top-level directories from top to bottom. A package may import its own directory and those in lower rows.
// Tests may import everything. docs/architecture.md has the same table.
var layers = [][]string{
	{"cmd", "clienttest", "examples"},
	{"server", "proxy"},
	{"http", "dns"},
	{"node"},
	{"cluster", "fsm", "health", "client"},
	{"store", "lb"},
	{"breaker"},
	{"internal"},
	{"auth"},
	{"registry"},
}

func TestImports(t *testing.T) {
	for _, line := range goList(t, "-f", `{{.ImportPath}}{{range .Imports}} {{.}}{{end}}`, "./...") {
		names := strings.Fields(line)
		pkg := strings.TrimPrefix(names[0], module+"/")
		if err := checkImports(pkg, names[1:]); err != nil {
			t.Error(err)
		}
	}
}

// checkImports returns an error if a package is in no layer, or imports another directory that is not in a lower layer.
func checkImports(pkg string, imports []string) error {
	dir, layer := layerOf(pkg)
	if layer < 0 {
		return fmt.Errorf("%s is in no layer: add it to layers, and to docs/architecture.md", pkg)
	}
	for _, imported := range imports {
		imported, ours := strings.CutPrefix(imported, module+"/")
		if otherDir, otherLayer := layerOf(imported); ours && otherDir != dir && otherLayer <= layer {
			return fmt.Errorf("%s must not import %s: define a small interface in %s, or move the code", pkg, imported, pkg)
		}
	}
	return nil
}

// layerOf returns the top-level directory of a package and its row in layers, or -1.
func layerOf(pkg string) (dir string, layer int) {
	dir, _, _ = strings.Cut(pkg, "/")
	return dir, slices.IndexFunc(layers, func(row []string) bool { return slices.Contains(row, dir) })
}

func within(pkg, dir string) bool { return pkg == dir || strings.HasPrefix(pkg, dir+"/") }

func TestCheckImports(t *testing.T) {
	for _, test := range []struct {
		pkg, imports string
		allowed      bool
	}{
		{"cluster", "store", true},
		{"cluster", "store/raftlog", true},
		{"store", "store/raftlog", true},
		{"store", "cluster", false},
		{"client/mesh", "client", true},
		{"client/mesh", "server", false},
		{"unknown", "store", false},
		{"fsm", "cluster", false},
		{"registry", "api", false},
	} {
		if err := checkImports(test.pkg, []string{"fmt", module + "/" + test.imports}); (err == nil) != test.allowed {
			t.Errorf("%s imports %s: got error %v, want allowed = %v", test.pkg, test.imports, err, test.allowed)
		}
	}
}

func TestPublicPackagesDoNotDependOnTheServer(t *testing.T) {
	wantNoDependency(t, []string{"./client/...", "./lb/...", "./breaker/...", "./registry/..."},
		module+"/store", "github.com/hashicorp/raft", "github.com/hashicorp/memberlist", "go.etcd.io/bbolt")
}

// An application that uses the SDK chooses its own exporter, or none.
func TestPublicPackagesLinkNoExporter(t *testing.T) {
	wantNoDependency(t, []string{"./client/...", "./clienttest"}, "go.opentelemetry.io/otel/sdk", "go.opentelemetry.io/otel/exporters")
}

// A node must also run on the log in memory, on any platform.
func TestNodeDependsOnNeitherClusterNorFiles(t *testing.T) {
	wantNoDependency(t, []string{"./node/...", "./fsm", "./store", "./http/...", "./clienttest"},
		module+"/cluster", module+"/store/datadir", module+"/store/diskspace", "go.etcd.io/bbolt")
}

func wantNoDependency(t *testing.T, packages []string, forbidden ...string) {
	t.Helper()
	dependencies := goList(t, append([]string{"-deps"}, packages...)...)
	if !slices.Contains(dependencies, module+"/registry") {
		t.Fatalf("go list returned %q, want package registry among them", dependencies)
	}
	for _, dependency := range dependencies {
		if slices.ContainsFunc(forbidden, func(dir string) bool { return within(dependency, dir) }) {
			t.Errorf("%q must not depend on %s", packages, dependency)
		}
	}
}

// goList runs go list in the root of the module and returns the lines of its output.
func goList(t *testing.T, args ...string) []string {
	t.Helper()
	list := exec.CommandContext(t.Context(), "go", append([]string{"list"}, args...)...)
	list.Dir, list.Stderr = root, os.Stderr
	output, err := list.Output()
	if err != nil {
		t.Fatalf("%s: %v", list, err)
	}
	return strings.Split(strings.TrimSpace(string(output)), "\n")
}

var (
	testName     = regexp.MustCompile("`([a-z0-9_/]+)\\.((?:Test|Fuzz|Benchmark)\\w+)`")
	testFunction = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Benchmark)\w+)\(`)
)

func TestGuaranteesNameTheirTests(t *testing.T) {
	for _, document := range []string{"docs/reference/guarantees.md", "docs/explanation/testing.md"} {
		text, err := os.ReadFile(filepath.Join(root, document))
		if err != nil {
			t.Fatal(err)
		}
		for _, problem := range checkGuarantees(string(text), testsIn(t)) {
			t.Errorf("%s: %s", document, problem)
		}
	}
}

// checkGuarantees returns the tests in a document that do not exist, and the rows of its tables of guarantees that name no
// test. Such a table has a first column with the title "guarantee".
func checkGuarantees(text string, exists func(dir, name string) bool) (problems []string) {
	inTable := false
	for line := range strings.Lines(text) {
		names := testName.FindAllStringSubmatch(line, -1)
		for _, name := range names {
			if !exists(name[1], name[2]) {
				problems = append(problems, fmt.Sprintf("test %s.%s does not exist", name[1], name[2]))
			}
		}
		if strings.HasPrefix(line, "| guarantee |") {
			inTable = true
			continue
		}
		inTable = inTable && strings.HasPrefix(line, "|")
		if inTable && len(names) == 0 && !strings.HasPrefix(line, "| ---") {
			problems = append(problems, "no test for: "+strings.TrimSpace(line))
		}
	}
	return problems
}

func TestCheckGuarantees(t *testing.T) {
	text := "| guarantee | tests |\n| --- | --- |\n| a | `store.TestA` |\n| b | `fsm.TestB` |\n| c | `make` |\n\n| other |\n| `make` |\n"
	exists := func(dir, name string) bool { return dir+"."+name == "store.TestA" }
	want := []string{"test fsm.TestB does not exist", "no test for: | c | `make` |"}
	if got := checkGuarantees(text, exists); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// testsIn returns a function that reports whether a directory of the repository has a test of a name.
func testsIn(t *testing.T) func(dir, name string) bool {
	functions := map[string][]string{}
	return func(dir, name string) bool {
		if _, known := functions[dir]; !known {
			functions[dir] = []string{}
			files, err := filepath.Glob(filepath.Join(root, dir, "*_test.go"))
			if err != nil {
				t.Fatal(err)
			}
			for _, file := range files {
				source, err := os.ReadFile(file)
				if err != nil {
					t.Fatal(err)
				}
				for _, match := range testFunction.FindAllStringSubmatch(string(source), -1) {
					functions[dir] = append(functions[dir], match[1])
				}
			}
		}
		return slices.Contains(functions[dir], name)
	}
}
