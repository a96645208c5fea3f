package compatibility

import (
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"strings"
	"testing"

	"golang.org/x/exp/apidiff"

	"github.com/musterhq/muster/test/release"
)

// brokenGoNames returns the incompatible changes of the supported packages, with names such as client.Client.Close.
func brokenGoNames(t *testing.T, released, current fs.FS) (breaks []breakingChange) {
	libraries := compiledLibraries(t)
	report := apidiff.ModuleChanges(loadModule(t, released, libraries), loadModule(t, current, libraries))
	for _, change := range report.Changes {
		if !change.Compatible {
			name, how, _ := strings.Cut(change.Message, ": ")
			name, _, _ = strings.Cut(name, ",") // as in "T.Close, method set of U"
			name = strings.NewReplacer("(", "", "*", "", ")", "").Replace(path.Base(name))
			breaks = append(breaks, breakingChange{name, how})
		}
	}
	return breaks
}

// compiledLibraries imports the current dependencies. Both versions use them, so that their types are identical.
func compiledLibraries(t *testing.T) types.Importer {
	list := exec.CommandContext(t.Context(), "go", "list", "-deps", "-export", "-f", "{{.ImportPath}} {{.Export}}")
	list.Dir, list.Stderr = root, os.Stderr
	for _, pkg := range release.SupportedPackages() {
		list.Args = append(list.Args, "./"+pkg)
	}
	output, err := list.Output()
	if err != nil {
		t.Fatalf("%s: %v", list, err)
	}
	files := map[string]string{}
	for line := range strings.Lines(string(output)) {
		pkg, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		files[pkg] = file
	}
	return importer.ForCompiler(token.NewFileSet(), "gc", func(pkg string) (io.ReadCloser, error) {
		return os.Open(files[pkg])
	})
}

// sourceImporter checks the declarations of the module's packages, which is much faster than compiling them.
type sourceImporter struct {
	source    fs.FS
	libraries types.Importer
	positions *token.FileSet
	packages  map[string]*types.Package
}

func loadModule(t *testing.T, source fs.FS, libraries types.Importer) *apidiff.Module {
	from := sourceImporter{source, libraries, token.NewFileSet(), map[string]*types.Package{}}
	loaded := &apidiff.Module{Path: module}
	for _, name := range release.SupportedPackages() {
		pkg, err := from.Import(module + "/" + name)
		if err != nil {
			t.Fatal(err)
		}
		loaded.Packages = append(loaded.Packages, pkg)
	}
	return loaded
}

func (s sourceImporter) Import(importPath string) (*types.Package, error) {
	dir, isOurs := strings.CutPrefix(importPath, module+"/")
	if !isOurs {
		return s.libraries.Import(importPath)
	}
	if s.packages[dir] != nil {
		return s.packages[dir], nil
	}
	files, err := s.parse(dir)
	if err != nil {
		return nil, err
	}
	// Errors are ignored, because a release may import a library that is gone. Where that matters, apidiff reports a
	// change from an invalid type.
	config := types.Config{Importer: s, IgnoreFuncBodies: true, Error: func(error) {}}
	s.packages[dir], _ = config.Check(importPath, s.positions, files, nil)
	return s.packages[dir], nil
}

func (s sourceImporter) parse(dir string) (files []*ast.File, err error) {
	platform := build.Default
	platform.OpenFile = func(name string) (io.ReadCloser, error) { return s.source.Open(name) }
	entries, err := fs.ReadDir(s.source, dir)
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		name := entry.Name()
		if matches, _ := platform.MatchFile(dir, name); !matches || strings.HasSuffix(name, "_test.go") {
			continue
		}
		content, err := fs.ReadFile(s.source, path.Join(dir, name))
		if err != nil {
			return nil, err
		}
		file, err := parser.ParseFile(s.positions, path.Join(dir, name), content, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	return files, nil
}
