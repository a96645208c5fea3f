package architecture

import (
	"slices"
	"strings"
	"testing"
)

// With other versions, the module test would test other code than users get, and make test would compile it twice.
func TestModulesUseTheSameVersions(t *testing.T) {
	const format = `{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}}{{end}}{{end}}`
	inTests := goList(t, "-C", "test", "-deps", "-test", "-f", format, "./...")
	for _, want := range slices.Compact(goList(t, "-deps", "-f", format, "./...")) {
		name, _, _ := strings.Cut(want, " ")
		i := slices.IndexFunc(inTests, func(m string) bool { return strings.HasPrefix(m, name+" ") })
		if i >= 0 && inTests[i] != want {
			t.Errorf("the module test uses %s, want %s like the root module", inTests[i], want)
		}
	}
}
