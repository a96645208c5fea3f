package architecture

import (
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/test/release"
)

var supported = release.SupportedPackages()

// Users take whatever they find below a supported package for supported too.
func TestOnlySupportedPackagesCanBeImportedBelowTheSDK(t *testing.T) {
	const libraries = `{{if ne .Name "main"}}{{.ImportPath}}{{end}}`
	for _, path := range goList(t, "-f", libraries, "./client/...", "./lb/...", "./breaker/...", "./registry/...",
		"./cmd/...") {
		pkg := strings.TrimPrefix(path, module+"/")
		if !slices.Contains(supported, pkg) && !strings.Contains(pkg, "/internal/") {
			t.Errorf("users can import %s; move it below an internal directory", pkg)
		}
	}
}

func TestRootPackageNamesTheSupportedPackages(t *testing.T) {
	comment := readText(t, os.DirFS(root), "doc.go")
	for _, pkg := range supported {
		if !strings.Contains(comment, "["+module+"/"+pkg+"]") {
			t.Errorf("doc.go does not say what %s is for", pkg)
		}
	}
}

// A user can't name a type of an internal package, and must not depend on one of the server.
func TestPublicAPIShowsOnlyPublicTypes(t *testing.T) {
	var public []string
	for _, dir := range supported {
		public = append(public, module+"/"+dir)
	}
	files := map[string]string{}
	for _, line := range goList(t, append([]string{"-export", "-f", "{{.ImportPath}} {{.Export}}"}, public...)...) {
		path, file, _ := strings.Cut(line, " ")
		files[path] = file
	}
	compiled := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) {
		return os.Open(files[path])
	})
	for _, path := range public {
		p, err := compiled.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range p.Scope().Names() {
			for _, shown := range shownTypes(p.Scope().Lookup(name)) {
				types.TypeString(shown, func(used *types.Package) string { // It is called for each named type.
					if strings.HasPrefix(used.Path(), module) && !slices.Contains(public, used.Path()) {
						t.Errorf("%s.%s shows %s, want only types of public packages", p.Name(), name, shown)
					}
					return ""
				})
			}
		}
	}
}

// shownTypes returns the types that users of a declaration see, including those of its fields and methods.
func shownTypes(o types.Object) []types.Type {
	if !o.Exported() {
		return nil
	}
	shown := []types.Type{types.Unalias(o.Type())}
	if _, ok := o.(*types.TypeName); !ok {
		return shown
	}
	for method := range types.NewMethodSet(types.NewPointer(o.Type())).Methods() {
		shown = append(shown, shownTypes(method.Obj())...)
	}
	if declared, ok := o.Type().Underlying().(*types.Interface); ok {
		for method := range declared.Methods() {
			shown = append(shown, method.Type())
		}
		return shown
	}
	structure, ok := o.Type().Underlying().(*types.Struct)
	if !ok {
		return append(shown, o.Type().Underlying())
	}
	for field := range structure.Fields() {
		shown = append(shown, shownTypes(field)...)
	}
	return shown
}
