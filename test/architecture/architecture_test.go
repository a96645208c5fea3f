// Package architecture checks rules about the repository as a whole: which package may import which, and that every documented
// guarantee names a test that exists.
package architecture

import (
	"fmt"
	"os"
	"os/exec"
	"path"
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

// allowedImports lists, for each folder, the folders of this module that its packages may import. A row also holds for
// subfolders without a row of their own. Packages may always import from their own folder. Tests and examples may import
// everything. docs/architecture.md describes the same table.
var allowedImports = map[string][]string{
	"registry":         {"internal"},
	"breaker":          {},
	"lb":               {"registry", "breaker", "internal"},
	"client":           {"registry", "breaker", "lb", "internal"},
	"clienttest":       {"registry", "client", "health", "store", "fsm", "http", "internal"},
	"health":           {"registry", "internal"},
	"store":            {"registry", "internal"},
	"fsm":              {"registry", "store", "internal"},
	"cluster":          {"registry", "store", "internal"},
	"http":             {"registry", "fsm", "internal"},
	"internal":         {"registry"}, // small packages that several others share
	"server":           {"registry", "health", "store", "fsm", "cluster", "http", "internal"},
	"test/testcluster": {"registry", "cluster", "internal", "server"},

	"cmd": {"registry", "client", "store", "fsm", "cluster", "http", "internal", "server"},
}

// publicPackages are imported by programs of users. They must not depend on serverModules.
var (
	publicPackages = []string{"./client/...", "./lb/...", "./breaker/...", "./registry/..."}
	serverModules  = []string{"github.com/hashicorp/raft", "github.com/hashicorp/memberlist", "go.etcd.io/bbolt"}
)

func TestImports(t *testing.T) {
	for _, line := range goList(t, "-f", `{{.ImportPath}}{{range .Imports}} {{.}}{{end}}`, "./...") {
		names := strings.Fields(line)
		pkg := strings.TrimPrefix(names[0], module+"/")
		if err := checkImports(pkg, names[1:]); err != nil {
			t.Error(err)
		}
	}
}

// checkImports returns an error if a package has no row in allowedImports or imports a package that its row does not allow.
func checkImports(pkg string, imports []string) error {
	if within(pkg, "test") || within(pkg, "examples") {
		return nil
	}
	folder := rowOf(pkg)
	if folder == "" {
		return fmt.Errorf("%s has no row in allowedImports: add one, and one in docs/architecture.md", pkg)
	}
	for _, imported := range imports {
		imported, ours := strings.CutPrefix(imported, module+"/")
		if !ours || within(imported, folder) {
			continue
		}
		if !slices.Contains(allowedImports[folder], rowOf(imported)) {
			return fmt.Errorf("%s must not import %s: define a small interface in %s, or move the code", pkg, imported, pkg)
		}
	}
	return nil
}

// rowOf returns the longest key of allowedImports that a package is in, or "".
func rowOf(pkg string) string {
	for ; pkg != "."; pkg = path.Dir(pkg) {
		if _, ok := allowedImports[pkg]; ok {
			return pkg
		}
	}
	return ""
}

func within(pkg, folder string) bool { return pkg == folder || strings.HasPrefix(pkg, folder+"/") }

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
		{"test/integration", "server", true},
	} {
		if err := checkImports(test.pkg, []string{"fmt", module + "/" + test.imports}); (err == nil) != test.allowed {
			t.Errorf("%s imports %s: got error %v, want allowed = %v", test.pkg, test.imports, err, test.allowed)
		}
	}
}

func TestPublicPackagesDoNotDependOnTheServer(t *testing.T) {
	dependencies := goList(t, append([]string{"-deps"}, publicPackages...)...)
	if !slices.Contains(dependencies, module+"/client") {
		t.Fatalf("go list does not list package client: %q", dependencies)
	}
	for _, dependency := range dependencies {
		for _, m := range serverModules {
			if within(dependency, m) {
				t.Errorf("a public package depends on %s", dependency)
			}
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
	for _, document := range []string{"docs/guarantees.md", "docs/testing.md"} {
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
func checkGuarantees(text string, exists func(folder, name string) bool) (problems []string) {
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
	exists := func(folder, name string) bool { return folder+"."+name == "store.TestA" }
	want := []string{"test fsm.TestB does not exist", "no test for: | c | `make` |"}
	if got := checkGuarantees(text, exists); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// testsIn returns a function that reports whether a folder of the repository has a test of a name.
func testsIn(t *testing.T) func(folder, name string) bool {
	functions := map[string][]string{}
	return func(folder, name string) bool {
		if _, known := functions[folder]; !known {
			functions[folder] = []string{}
			files, err := filepath.Glob(filepath.Join(root, folder, "*_test.go"))
			if err != nil {
				t.Fatal(err)
			}
			for _, file := range files {
				source, err := os.ReadFile(file)
				if err != nil {
					t.Fatal(err)
				}
				for _, match := range testFunction.FindAllStringSubmatch(string(source), -1) {
					functions[folder] = append(functions[folder], match[1])
				}
			}
		}
		return slices.Contains(functions[folder], name)
	}
}
