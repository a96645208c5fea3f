// Package architecture enforces repository-wide rules. It checks that imports respect the allowed
// dependencies between packages, that every documented guarantee names an existing test, that
// documentation links resolve, and that the code cross-compiles.
package architecture

import (
	"fmt"
	"os"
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

// checkGuarantees returns the tests in a document that do not exist, and the rows of its tables of guarantees that name
// no test. Such a table has a first column with the title "guarantee".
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
	text := "| guarantee | tests |\n| --- | --- |\n| a | `store.TestA` |\n| b | `fsm.TestB` |\n| c | `make` |\n\n" +
		"| other |\n| `make` |\n"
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
