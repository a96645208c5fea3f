package architecture

import (
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"golang.org/x/tools/go/packages"
)

// These rules of CONTRIBUTING.md have no linter in golangci-lint.
const (
	mixedOperators = "put && in parentheses where it is mixed with ||, or give it a name"
	severalFields  = "assign one field in each statement"
	chainedErrors  = "cmp.Or evaluates all its arguments, so it must not chain errors; check each with an if"
	flagInLibrary  = "only a command may name a flag; return an error that it can recognize, or name the setting"
)

var commandLineFlag = regexp.MustCompile(`(^|[^\w-])--[a-z%]`)

func TestCodeIsPlain(t *testing.T) {
	for _, problem := range styleProblems(t, root) {
		t.Error(problem)
	}
}

// styleProblems returns the places in a module that break a rule. It ignores tests and their helpers.
func styleProblems(t *testing.T, dir string) (problems []string) {
	t.Helper()
	mode := packages.NeedName | packages.NeedSyntax | packages.NeedTypes | packages.NeedTypesInfo
	loaded, err := packages.Load(&packages.Config{Mode: mode, Dir: dir}, "./...")
	if err != nil || len(loaded) == 0 {
		t.Fatalf("%s has %d packages: %v", dir, len(loaded), err)
	}
	for _, p := range loaded {
		if len(p.Errors) > 0 {
			t.Fatal(p.Errors)
		}
		if within(p.PkgPath, module+"/"+testHelpers) {
			continue
		}
		for _, file := range p.Syntax {
			for node := range ast.Preorder(file) {
				if rule := brokenRule(node, p); rule != "" {
					at := p.Fset.Position(node.Pos())
					problems = append(problems, fmt.Sprintf("%s:%d: %s", at.Filename, at.Line, rule))
				}
			}
		}
	}
	return problems
}

// brokenRule returns the rule that a node breaks, or "".
func brokenRule(node ast.Node, p *packages.Package) string {
	switch node := node.(type) {
	case *ast.BasicLit:
		isCommand := p.Name == "main" || within(p.PkgPath, module+"/cmd")
		if !isCommand && commandLineFlag.MatchString(node.Value) {
			return flagInLibrary
		}
	case *ast.BinaryExpr:
		hasAnd := isAnd(node.X) || isAnd(node.Y)
		if node.Op == token.LOR && hasAnd {
			return mixedOperators
		}
	case *ast.AssignStmt:
		if len(node.Rhs) > 1 && slices.ContainsFunc(node.Lhs, isField) && !isSwap(node) {
			return severalFields
		}
	case *ast.CallExpr:
		if types.ExprString(node.Fun) == "cmp.Or" && isError(p.TypesInfo.TypeOf(node)) {
			return chainedErrors
		}
	}
	return ""
}

func isAnd(e ast.Expr) bool {
	binary, ok := e.(*ast.BinaryExpr)
	return ok && binary.Op == token.LAND
}

func isField(e ast.Expr) bool {
	_, ok := e.(*ast.SelectorExpr)
	return ok
}

// isSwap reports whether an assignment has the form a, b = b, a.
func isSwap(a *ast.AssignStmt) bool {
	same := func(x, y ast.Expr) bool { return types.ExprString(x) == types.ExprString(y) }
	return len(a.Rhs) == 2 && same(a.Lhs[0], a.Rhs[1]) && same(a.Lhs[1], a.Rhs[0])
}

func isError(t types.Type) bool {
	return types.AssignableTo(t, types.Universe.Lookup("error").Type())
}

func TestStyleProblems(t *testing.T) {
	const source = `package p

import "cmp"

func f(p struct{ x, y int }, a, b bool, err error) {
	_ = a || a && b
	p.x, p.y = 1, 2
	_ = cmp.Or(err, err)
	_ = "set --join"

	_ = a || (a && b)
	p.x, p.y = p.y, p.x
	_ = cmp.Or(p.x, 1)
	_ = "host--name"
}
`
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"go.mod": "module p\ngo 1.27\n", "p.go": source} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	file := filepath.Join(dir, "p.go")
	want := []string{
		file + ":6: " + mixedOperators,
		file + ":7: " + severalFields,
		file + ":8: " + chainedErrors,
		file + ":9: " + flagInLibrary,
	}
	if got := styleProblems(t, dir); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
