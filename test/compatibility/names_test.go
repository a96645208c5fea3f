package compatibility

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"
)

// removedNames returns the names outside of Go's API that only the release has.
func removedNames(t *testing.T, released, current fs.FS) (breaks []breakingChange) {
	for kind, namesIn := range map[string]func(*testing.T, fs.FS) []string{
		"route, parameter or field of the API": apiNames,
		"route of Consul's API":                consulRoutes,
		"command or flag":                      commandNames,
		"metric":                               metricNames,
	} {
		old, now := namesIn(t, released), namesIn(t, current)
		if len(old) == 0 {
			t.Fatalf("found no %s in the release", kind)
		}
		for _, name := range old {
			if !slices.Contains(now, name) {
				breaks = append(breaks, breakingChange{name, "this " + kind + " was removed"})
			}
		}
	}
	return append(breaks, removedOutputFields(t, released, current)...)
}

type object = map[string]any

// apiNames returns names such as "GET /v1/services", "GET /v1/services tag" and "Instance.port".
func apiNames(t *testing.T, source fs.FS) (names []string) {
	var document struct {
		Paths      map[string]object
		Components struct{ Parameters, Schemas map[string]object }
	}
	if err := yaml.Unmarshal([]byte(readText(t, source, "api/openapi.yaml")), &document); err != nil {
		t.Fatal(err)
	}
	for route, item := range document.Paths {
		for method, operation := range item {
			operation, ok := operation.(object)
			if !ok {
				continue // the parameters that the methods share
			}
			name := strings.ToUpper(method) + " " + route
			names = append(append(names, name), fieldsOf(name+" ", operation)...)
			shared, _ := item["parameters"].([]any)
			own, _ := operation["parameters"].([]any)
			for _, parameter := range slices.Concat(shared, own) {
				p := parameter.(object)
				if reference, ok := p["$ref"].(string); ok {
					p = document.Components.Parameters[path.Base(reference)]
				}
				names = append(names, name+" "+p["name"].(string))
			}
		}
	}
	for name, schema := range document.Components.Schemas {
		names = append(names, fieldsOf(name+".", schema)...)
	}
	return names
}

// fieldsOf returns the paths of the properties in a part of an OpenAPI document.
func fieldsOf(prefix string, part any) (names []string) {
	switch part := part.(type) {
	case []any:
		for _, element := range part {
			names = append(names, fieldsOf(prefix, element)...)
		}
	case object:
		for key, value := range part {
			properties, ok := value.(object)
			if key != "properties" || !ok {
				names = append(names, fieldsOf(prefix, value)...)
				continue
			}
			for name, schema := range properties {
				names = append(append(names, prefix+name), fieldsOf(prefix+name+".", schema)...)
			}
		}
	}
	return names
}

var (
	consulRoute = regexp.MustCompile(`\b(get|put)\("\w+", "([^"]+)"`)
	metricName  = regexp.MustCompile("`(muster_\\w+)")
	flagRow     = regexp.MustCompile("^\\| `(?:(-\\w), )?(--[\\w-]+)")
	aliasLine   = regexp.MustCompile("^`(muster [^`]+)` is an alias")
)

func consulRoutes(t *testing.T, source fs.FS) (names []string) {
	for _, match := range consulRoute.FindAllStringSubmatch(readText(t, source, "http/consul/routes.go"), -1) {
		names = append(names, strings.ToUpper(match[1])+" /v1/"+match[2])
	}
	return names
}

func metricNames(t *testing.T, source fs.FS) (names []string) {
	for _, match := range metricName.FindAllStringSubmatch(readText(t, source, "docs/reference/metrics.md"), -1) {
		names = append(names, match[1])
	}
	return names
}

// commandNames returns names such as "muster run" and "muster run --port". A global flag is "muster --addr".
func commandNames(t *testing.T, source fs.FS) (names []string) {
	command := "muster"
	for line := range strings.Lines(readText(t, source, "docs/reference/cli.md")) {
		if strings.HasPrefix(line, "## muster ") {
			command = strings.TrimSpace(line[len("## "):])
			names = append(names, command)
		}
		if alias := aliasLine.FindStringSubmatch(line); alias != nil {
			names = append(names, alias[1])
		}
		if flag := flagRow.FindStringSubmatch(line); flag != nil {
			for spelling := range strings.FieldsSeq(flag[1] + " " + flag[2]) {
				names = append(names, command+" "+spelling)
			}
		}
	}
	return names
}

// removedOutputFields covers the JSON that only commands print, and that the OpenAPI document therefore lacks. Users
// do not see the names of the types, so a type may move or be renamed.
func removedOutputFields(t *testing.T, released, current fs.FS) (breaks []breakingChange) {
	now := jsonFields(t, current, "cmd", "fsm/backup.go", "registrar", "api", "registry", "auth")
	var anywhere []string
	for _, fields := range now {
		anywhere = append(anywhere, fields...)
	}
	for typeName, fields := range jsonFields(t, released, "cmd", "fsm/backup.go") {
		kept, hasType := now[typeName]
		if !hasType {
			kept = anywhere
		}
		for _, field := range fields {
			if !slices.Contains(kept, field) {
				breaks = append(breaks, breakingChange{typeName + "." + field, "this field of a command was removed"})
			}
		}
	}
	return breaks
}

// jsonFields returns the names in the JSON tags below some paths, by the type or the function that declares them.
func jsonFields(t *testing.T, source fs.FS, paths ...string) map[string][]string {
	fields := map[string][]string{}
	visit := func(name string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, readText(t, source, name), parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		var owner string
		for node := range ast.Preorder(file) {
			switch node := node.(type) {
			case *ast.TypeSpec:
				owner = node.Name.Name
			case *ast.FuncDecl:
				owner = node.Name.Name
			case *ast.Field:
				if field := jsonName(node); field != "" && field != "-" {
					fields[owner] = append(fields[owner], field)
				}
			}
		}
		return nil
	}
	for _, dir := range paths {
		if err := fs.WalkDir(source, dir, visit); err != nil {
			t.Fatal(err)
		}
	}
	return fields
}

func jsonName(field *ast.Field) string {
	if field.Tag == nil {
		return ""
	}
	name, _, _ := strings.Cut(reflect.StructTag(strings.Trim(field.Tag.Value, "`")).Get("json"), ",")
	return name
}
