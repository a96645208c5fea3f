package openapi

import (
	"cmp"
	"flag"
	"fmt"
	"iter"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v4"
)

var update = flag.Bool("update", false, "write docs/reference/api.md")

const (
	referencePath    = "../../docs/reference/api.md"
	referenceCommand = "go -C test test ./openapi -run TestReferenceIsUpToDate -update"
)

func TestReferenceIsUpToDate(t *testing.T) {
	source, err := os.ReadFile("../../api/openapi.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var file yaml.Node
	if err := yaml.Unmarshal(source, &file); err != nil {
		t.Fatal(err)
	}
	want := reference(yamlNode{file.Content[0]})
	if *update {
		if err := os.WriteFile(referencePath, []byte(want), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(referencePath)
	if err != nil {
		t.Fatal(err)
	}
	if diff := gocmp.Diff(string(got), want); diff != "" {
		t.Errorf("docs/reference/api.md differs from openapi.yaml (-page +document):\n%s\nWrite it again with: %s",
			diff, referenceCommand)
	}
}

// reference returns the page about all routes and schemas.
func reference(root yamlNode) string {
	components := root.get("components")
	var index, routes, credentials, parameters, headers, schemas string
	for _, tag := range root.list("tags") {
		routes += paragraphs("## Routes: "+tag.text("name"), tag.text("description"))
		var rows strings.Builder
		for url, item := range root.pairs("paths") {
			for method, op := range item.pairs() {
				if op.contains("tags", tag.text("name")) {
					title := strings.ToUpper(method) + " " + url
					rows.WriteString(row(link(title), op.text("summary")))
					routes += paragraphs("### "+title) + route(components, item, op)
				}
			}
		}
		index += table(rows.String(), tag.text("name"), "purpose")
	}
	for _, scheme := range components.pairs("securitySchemes") {
		credentials += "- " + oneLine(scheme.text("description")) + "\n"
	}
	for key, p := range components.pairs("parameters") {
		if key == p.text("name") { // The others are listed with their routes, because their names are ambiguous.
			parameters += parameter(p)
		}
	}
	for name, header := range components.pairs("headers") {
		headers += row(code(name), header.text("description"))
	}
	for name, schema := range components.pairs("schemas") {
		schemas += paragraphs("### "+name, schema.text("description"))
		if kind := typeOf(schema); kind != "object" {
			schemas += paragraphs("Type: " + kind + ". " + details(schema))
		}
		schemas += fieldTable(schema)
	}
	problem := components.get("responses", "Problem")
	return strings.TrimSuffix(paragraphs(
		"# The HTTP API",
		"This page is generated from [`api/openapi.yaml`](../../api/openapi.yaml). Do not edit it.",
		"<!-- Write it again with: "+referenceCommand+" -->",
		index, "## Conventions", root.text("info", "description"), "### Credentials", credentials,
		"### Shared parameters", "Each route names those that it takes. For an array, repeat the parameter.",
		parameterTable(parameters),
		"### Response headers", table(headers, "header", "description"),
		"### Error responses",
		"A route lists only its specific errors. Every error has the body "+body(problem)+"."+ownHeaders(problem),
		routes, "## Schemas", "In a response, a required field is always present.", schemas,
	), "\n")
}

// route describes an operation. Its description ends with a sentence that begins with "Permission:", unless it needs no
// credentials.
func route(components, item, op yamlNode) string {
	description, permission, _ := strings.Cut(op.text("description"), "Permission:")
	if op.has("security") && len(op.list("security")) == 0 {
		permission = "none."
	}
	var shared []string
	var parameters, responses, inlineFields string
	for _, p := range slices.Concat(item.list("parameters"), op.list("parameters")) {
		if target := p.resolve(components.get("parameters")); p.ref() != target.text("name") {
			parameters += parameter(target)
		} else if target.text("in") != "path" {
			shared = append(shared, code(p.ref()))
		}
	}
	request := op.get("requestBody")
	facts := optional("- Permission: %s\n", oneLine(permission)) +
		optional("- [Shared parameters](#shared-parameters): %s\n", strings.Join(shared, ", "))
	if request.text("required") == "true" {
		facts += "- Body: " + body(request)
	} else {
		facts += optional("- Optional body: %s", body(request))
	}
	for status, response := range op.pairs("responses") {
		target := response.resolve(components.get("responses"))
		meaning := cmp.Or(response.text("description"), target.text("description"))
		if strings.HasPrefix(status, "2") {
			responses += row(status, body(target), meaning+ownHeaders(target))
			inlineFields += fieldTable(target.get("content", "application/json", "schema"))
		} else if status != "default" {
			responses += row(status, link("Problem"), meaning)
		}
	}
	return paragraphs("**"+op.text("summary")+".**", description, facts,
		fieldTable(request.get("content", "application/json", "schema")),
		parameterTable(parameters), table(responses, "status", "body", "meaning"), inlineFields)
}

func parameterTable(rows string) string {
	return table(rows, "parameter", "in", "type", "description")
}

func parameter(p yamlNode) string {
	place, schema := p.text("in"), p.get("schema")
	if place != "path" && p.text("required") == "true" {
		place += ", required"
	}
	return row(code(p.text("name")), place, typeOf(schema),
		p.text("description")+" "+details(schema)+optional("Example: `%s`.", p.text("example")))
}

// body names the types of the body of a request or a response.
func body(message yamlNode) string {
	var types []string
	for mediaType, content := range message.pairs("content") {
		kind := typeOf(content.get("schema"))
		if mediaType != "application/json" {
			kind += " as " + code(mediaType)
		}
		types = append(types, kind+optional(" (%s)", content.text("schema", "description")))
	}
	return strings.Join(types, " or ")
}

// ownHeaders describes the headers that a response does not share with others.
func ownHeaders(response yamlNode) (text string) {
	for name, header := range response.pairs("headers") {
		text += optional("\nHeader "+code(name)+": %s", header.text("description"))
	}
	return text
}

func fieldTable(schema yamlNode) string {
	return table(fields("", schema), "field", "type", "required", "description")
}

// fields returns a row for each field of a schema, and of the nested objects that have no schema of their own.
func fields(prefix string, schema yamlNode) (rows string) {
	if !schema.has() {
		return ""
	}
	for _, part := range schema.list("allOf") {
		rows += fields(prefix, part)
	}
	for key, field := range schema.pairs("properties") {
		name, required := optional("%s.", prefix)+key, ""
		if schema.contains("required", key) {
			required = "yes"
		}
		rows += row(code(name), typeOf(field), required, field.text("description")+" "+details(field)) +
			fields(name, field)
	}
	return rows + fields(prefix+"[]", schema.get("items")) + fields(prefix+".KEY", schema.get("additionalProperties"))
}

func typeOf(schema yamlNode) string {
	var parts []string
	for _, part := range slices.Concat(schema.list("allOf"), schema.list("oneOf"), schema.list("anyOf")) {
		parts = append(parts, typeOf(part))
	}
	switch {
	case schema.has("$ref"):
		return link(schema.ref())
	case schema.has("allOf"):
		return "the fields of " + strings.Replace(strings.Join(parts, " and "), " and object", " and those below", 1)
	case parts != nil:
		return strings.Join(parts, " or ")
	case schema.has("items"):
		return "array of " + typeOf(schema.get("items"))
	case schema.has("additionalProperties"):
		return "map of " + typeOf(schema.get("additionalProperties"))
	}
	return schema.text("type") + optional(" (%s)", schema.text("format"))
}

// details returns sentences about the limits, values and default of a schema. Each ends with a space.
func details(schema yamlNode) (text string) {
	if !schema.has() {
		return ""
	}
	for _, limit := range []struct{ low, high, unit string }{
		{"minimum", "maximum", ""}, {"minLength", "maxLength", " bytes"},
		{"minItems", "maxItems", " items"}, {"minProperties", "maxProperties", " keys"},
	} {
		switch low, high := schema.text(limit.low), schema.text(limit.high); {
		case low == "":
			text += optional("At most %s"+limit.unit+". ", high)
		case high == "":
			text += "At least " + low + limit.unit + ". "
		case low == high:
			text += "Exactly " + low + limit.unit + ". "
		default:
			text += low + " to " + high + limit.unit + ". "
		}
	}
	text = strings.NewReplacer("At least 1 bytes", "Not empty", " 1 keys", " 1 key").Replace(text)
	if schema.text("readOnly") == "true" {
		text += "Only in responses. "
	}
	return text + optional("Values: %s. ", codeList(schema.list("enum"))) +
		optional("Always `%s`. ", schema.text("const")) +
		optional("Default: `%s`. ", schema.text("default")) +
		optional("Pattern: `%s`. ", schema.text("pattern")) +
		optional("Example: %s. ", codeList(schema.list("examples"))) +
		optional("Keys (%s). ", nested(schema.get("propertyNames"))) +
		optional("Values (%s). ", nested(schema.get("additionalProperties"))) +
		optional("Items (%s). ", nested(schema.get("items")))
}

// nested describes the keys, values or items of a collection.
func nested(schema yamlNode) string {
	return strings.TrimSuffix(oneLine(schema.text("description")+" "+details(schema)), ".")
}

// optional formats a value, or returns "" if the value is empty.
func optional(format, value string) string {
	if value == "" {
		return ""
	}
	return fmt.Sprintf(format, value)
}

func code(text string) string    { return "`" + cmp.Or(text, `""`) + "`" }
func oneLine(text string) string { return strings.Join(strings.Fields(text), " ") }

func codeList(values []yamlNode) (text string) {
	for _, value := range values {
		text = optional("%s, ", text) + code(value.Value)
	}
	return text
}

// link returns a link to a heading of the page.
func link(heading string) string {
	return "[" + heading + "](#" + strings.NewReplacer(" ", "-", "/", "", "{", "", "}", "", ".", "").
		Replace(strings.ToLower(heading)) + ")"
}

func row(cells ...string) (text string) {
	for _, cell := range cells {
		text += "| " + strings.ReplaceAll(cell, "|", `\|`) + " "
	}
	return oneLine(text) + " |\n"
}

func table(rows string, columns ...string) string {
	return optional(row(columns...)+strings.Repeat("| --- ", len(columns))+"|\n%s\n", rows)
}

// fullLine matches as many words as fit into 140 columns.
var fullLine = regexp.MustCompile(`(.{1,140})[ \n]`)

// paragraphs puts an empty line after each block that is not empty, and wraps all lines but those of tables.
func paragraphs(blocks ...string) string {
	var page strings.Builder
	for _, block := range blocks {
		for line := range strings.Lines(optional("%s\n\n", strings.TrimSpace(block))) {
			if !strings.HasPrefix(line, "|") {
				line = fullLine.ReplaceAllString(line, "$1\n")
			}
			page.WriteString(line)
		}
	}
	return page.String()
}

// yamlNode is a part of the document. Unlike [element], it keeps the order of the file. Its methods take a path of
// keys, and treat a missing part as empty.
type yamlNode struct{ *yaml.Node }

func (n yamlNode) get(keys ...string) yamlNode {
	if len(keys) == 0 {
		return n
	}
	for key, child := range n.pairs() {
		if key == keys[0] {
			return child.get(keys[1:]...)
		}
	}
	return yamlNode{new(yaml.Node)}
}

func (n yamlNode) has(keys ...string) bool    { return !n.get(keys...).IsZero() }
func (n yamlNode) text(keys ...string) string { return n.get(keys...).Value }
func (n yamlNode) ref() string                { return path.Base(n.text("$ref")) }

func (n yamlNode) list(keys ...string) (items []yamlNode) {
	for _, item := range n.get(keys...).Content {
		items = append(items, yamlNode{cmp.Or(item.Alias, item)})
	}
	return items
}

func (n yamlNode) contains(key, value string) bool {
	return slices.ContainsFunc(n.list(key), func(item yamlNode) bool { return item.Value == value })
}

func (n yamlNode) pairs(keys ...string) iter.Seq2[string, yamlNode] {
	return func(yield func(string, yamlNode) bool) {
		for pair := range slices.Chunk(n.list(keys...), 2) {
			if len(pair) < 2 || !yield(pair[0].Value, pair[1]) {
				return
			}
		}
	}
}

// resolve follows one reference into a section of the components.
func (n yamlNode) resolve(section yamlNode) yamlNode {
	if n.has("$ref") {
		return section.get(n.ref())
	}
	return n
}
