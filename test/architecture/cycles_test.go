package architecture

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

// The compiler only rejects cycles between packages. The table of layers does not prevent cycles
// between directories either, because it can give a subdirectory a row of its own.
func TestTopLevelDirectoriesHaveNoImportCycle(t *testing.T) {
	if cycle := directoryCycle(moduleImports(t)); cycle != nil {
		t.Errorf("these imports form a cycle between top-level directories; move one of the packages:\n%s",
			strings.Join(cycle, "\n"))
	}
}

// directoryCycle returns imports that lead from a top-level directory back to it, or nil if there
// are none. Its argument has the imports of each package.
func directoryCycle(imports map[string][]string) []string {
	edges := map[string]map[string]string{} // one import as an example, by its two directories
	for _, pkg := range slices.Sorted(maps.Keys(imports)) {
		for _, imported := range imports[pkg] {
			from, to := topLevel(pkg), topLevel(imported)
			if from == to || within(pkg, testHelpers) {
				continue
			}
			if edges[from] == nil {
				edges[from] = map[string]string{}
			}
			edges[from][to] = pkg + " imports " + imported
		}
	}

	// This is a depth-first search. The import via[n] leads from path[n] to the next directory.
	visited := map[string]bool{}
	var search func(dir string, path, via []string) []string
	search = func(dir string, path, via []string) []string {
		if start := slices.Index(path, dir); start >= 0 {
			return via[start:]
		}
		if visited[dir] {
			return nil
		}
		visited[dir] = true
		for _, next := range slices.Sorted(maps.Keys(edges[dir])) {
			if cycle := search(next, append(path, dir), append(via, edges[dir][next])); cycle != nil {
				return cycle
			}
		}
		return nil
	}
	for _, dir := range slices.Sorted(maps.Keys(edges)) {
		if cycle := search(dir, nil, nil); cycle != nil {
			return cycle
		}
	}
	return nil
}

func TestDirectoryCycle(t *testing.T) {
	for name, test := range map[string]struct {
		imports map[string][]string
		want    []string
	}{
		"two paths to one directory": {imports: map[string][]string{"a": {"b", "c"}, "b": {"d"}, "c": {"d"}}},
		"within one directory":       {imports: map[string][]string{"a": {"a/x"}, "a/y": {"a"}}},
		"through the test helpers":   {imports: map[string][]string{"a": {"internal/x"}, testHelpers + "/y": {"a"}}},
		"through subdirectories": {
			imports: map[string][]string{"a": {"b"}, "b/x": {"a/y"}},
			want:    []string{"a imports b", "b/x imports a/y"},
		},
		"three directories below another": {
			imports: map[string][]string{"a": {"b"}, "b": {"c"}, "c": {"d"}, "d/x": {"b/y"}},
			want:    []string{"b imports c", "c imports d", "d/x imports b/y"},
		},
	} {
		if got := directoryCycle(test.imports); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}
