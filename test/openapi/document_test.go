package openapi

import (
	"errors"
	"fmt"
	"maps"
	"mime"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v4"
)

// document validates requests and responses, and records which responses it has seen. It is stricter than OpenAPI: it
// refuses fields, parameters and headers that are not documented. The document itself allows further fields, so that
// later versions can add some.
type document struct {
	root     element
	compiler *jsonschema.Compiler
	seen     map[string]bool // see [document.responses]
}

const documentURL = "https://muster.invalid/openapi.yaml"

func newDocument(t *testing.T, text []byte) *document {
	var root map[string]any
	if err := yaml.Unmarshal(text, &root); err != nil {
		t.Fatal(err)
	}
	refuseUnknownFields(root)
	d := &document{root: element{root: root, value: root}, compiler: jsonschema.NewCompiler(), seen: map[string]bool{}}
	d.compiler.DefaultDraft(jsonschema.Draft2020)
	d.compiler.AssertFormat()
	if err := d.compiler.AddResource(documentURL, root); err != nil {
		t.Fatal(err)
	}
	return d
}

// refuseUnknownFields closes every schema of a whole value.
// The parts of an allOf stay open, because each has only some of the fields.
func refuseUnknownFields(value any) {
	if list, ok := value.([]any); ok {
		for _, item := range list {
			refuseUnknownFields(item)
		}
	}
	object, _ := value.(map[string]any)
	for _, child := range object {
		refuseUnknownFields(child)
	}
	properties, _ := object["properties"].(map[string]any)
	for _, child := range slices.AppendSeq([]any{object["schema"], object["items"], object["additionalProperties"]},
		maps.Values(properties)) {
		if schema, ok := child.(map[string]any); ok {
			schema["unevaluatedProperties"] = false
		}
	}
}

// element is a part of the document. Its value is nil if the document lacks it.
type element struct {
	root    map[string]any
	pointer string // a JSON pointer
	value   any
}

// get returns a child, and follows its references.
func (e element) get(key string) element {
	child := e.child(key)
	for child.child("$ref").value != nil {
		path := strings.TrimPrefix(child.child("$ref").value.(string), "#/")
		child = element{root: e.root, value: e.root}
		for key := range strings.SplitSeq(path, "/") {
			child = child.child(key)
		}
	}
	return child
}

func (e element) child(key string) element {
	child := element{root: e.root, pointer: e.pointer + "/" + strings.ReplaceAll(key, "/", "~1")}
	switch parent := e.value.(type) {
	case map[string]any:
		child.value = parent[key]
	case []any:
		if position, err := strconv.Atoi(key); err == nil {
			child.value = parent[position]
		}
	}
	return child
}

// keys returns the keys of an object, or the positions in a list.
func (e element) keys() []string {
	object, _ := e.value.(map[string]any)
	keys := slices.Sorted(maps.Keys(object))
	list, _ := e.value.([]any)
	for position := range list {
		keys = append(keys, strconv.Itoa(position))
	}
	return keys
}

// operation is a method on a path of the document.
type operation struct {
	element
	method, path string
}

func (o operation) String() string { return o.method + " " + o.path }

func (d *document) operations() (all []operation) {
	paths := d.root.get("paths")
	for _, path := range paths.keys() {
		for _, method := range paths.get(path).keys() {
			if method != "parameters" {
				all = append(all, operation{paths.get(path).get(method), strings.ToUpper(method), path})
			}
		}
	}
	return all
}

// responses names each status of each operation, and each event of a watch in both formats.
func (d *document) responses() (all []string) {
	for _, op := range d.operations() {
		for _, status := range op.get("responses").keys() {
			all = append(all, fmt.Sprint(op, " ", status))
		}
	}
	for _, event := range d.schema("WatchEvent").get("discriminator").get("mapping").keys() {
		all = append(all, event+" in "+typeLines, event+" in "+typeEvents)
	}
	return all
}

func (d *document) schema(name string) element {
	return d.root.get("components").get("schemas").get(name)
}

var pathVariable = regexp.MustCompile(`\{(\w+)\}`)

// find returns the operation for a method and a path without a prefix, and the variables in the path.
func (d *document) find(method, path string) (operation, map[string][]string, error) {
	for _, op := range d.operations() {
		pattern := regexp.MustCompile("^" + pathVariable.ReplaceAllString(op.path, "(?P<$1>[^/]+)") + "$")
		if match := pattern.FindStringSubmatch(path); match != nil && op.method == method {
			variables := map[string][]string{}
			for n, name := range pattern.SubexpNames()[1:] {
				variables[name] = []string{strings.ReplaceAll(match[n+1], "%2F", "/")}
			}
			return op, variables, nil
		}
	}
	return operation{}, nil, errors.New("the operation is not documented")
}

func (d *document) checkRequest(op operation, variables map[string][]string, r *http.Request, body string) error {
	rest := map[string]map[string][]string{"path": variables, "query": r.URL.Query(), "header": r.Header.Clone()}
	for _, standard := range []string{"Accept", "Authorization", "Content-Type"} {
		delete(rest["header"], standard)
	}
	var errs []error
	for _, list := range []element{d.root.get("paths").get(op.path).get("parameters"), op.get("parameters")} {
		for _, position := range list.keys() {
			p := list.get(position)
			name, place := p.get("name").value.(string), p.get("in").value.(string)
			if place == "header" {
				name = http.CanonicalHeaderKey(name)
			}
			errs = append(errs, d.takeParameter(p, name, rest[place]))
		}
	}
	for place, values := range rest {
		for name := range values {
			errs = append(errs, fmt.Errorf("%s in the %s is not documented", name, place))
		}
	}
	if body != "" || op.get("requestBody").get("required").value == true {
		errs = append(errs, d.checkBody(op.get("requestBody"), r.Header, body))
	}
	return errors.Join(errs...)
}

// takeParameter validates a parameter or a header, and removes it from the values.
func (d *document) takeParameter(p element, name string, values map[string][]string) error {
	texts, kind := values[name], p.get("schema").get("type").value
	delete(values, name)
	var value any
	switch {
	case kind == "object": // Its pairs are parameters of their own.
		pairs := map[string]any{}
		for key := range values {
			if strings.HasPrefix(key, name+".") {
				pairs[key] = values[key][0]
				delete(values, key)
			}
		}
		value = pairs
	case len(texts) == 0 && p.get("required").value == true:
		return fmt.Errorf("%s is missing", name)
	case len(texts) == 0:
		return nil
	case kind == "array":
		var list []any
		for _, text := range texts {
			list = append(list, text)
		}
		value = list
	case kind == "string":
		value = strings.Join(texts, ",")
	default:
		return d.checkJSON(p.child("schema"), strings.Join(texts, ","))
	}
	return d.check(p.child("schema"), value)
}

// standardHeaders need no description.
var standardHeaders = []string{
	"Cache-Control", "Connection", "Content-Disposition", "Content-Length", "Content-Type", "Date", "Vary",
	"X-Accel-Buffering", "X-Content-Type-Options",
}

// checkHeaders validates the status and the headers of a response, and returns its description.
func (d *document) checkHeaders(op operation, r *http.Response) (element, error) {
	status := strconv.Itoa(r.StatusCode)
	// The default stands for the errors of all operations. A client must learn about the others from the operation.
	if op.get("responses").get(status).value == nil && r.StatusCode >= 400 && r.StatusCode != 404 &&
		r.StatusCode != 412 {
		status = "default"
	}
	response := op.get("responses").get(status)
	if response.value == nil {
		return response, fmt.Errorf("the status %s is not documented", status)
	}
	d.seen[fmt.Sprint(op, " ", status)] = true
	rest := r.Header.Clone()
	var errs []error
	for _, name := range response.get("headers").keys() {
		errs = append(errs, d.takeParameter(response.get("headers").get(name), http.CanonicalHeaderKey(name), rest))
	}
	for name := range rest {
		if !slices.Contains(standardHeaders, name) {
			errs = append(errs, fmt.Errorf("the header %s is not documented", name))
		}
	}
	return response, errors.Join(errs...)
}

// checkBody validates the body of a request or a response.
func (d *document) checkBody(message element, header http.Header, body string) error {
	mediaType, _, _ := mime.ParseMediaType(header.Get("Content-Type"))
	content := message.get("content")
	switch {
	case body == "" && content.value == nil:
		return nil
	case content.get(mediaType).value == nil:
		return fmt.Errorf("the content type %q is not documented", mediaType)
	case strings.HasSuffix(mediaType, "json"):
		return d.checkJSON(content.get(mediaType).child("schema"), body)
	default:
		return d.check(content.get(mediaType).child("schema"), body)
	}
}

func (d *document) checkJSON(schema element, text string) error {
	value, err := jsonschema.UnmarshalJSON(strings.NewReader(text))
	if err != nil {
		return fmt.Errorf("%w in %q", err, text)
	}
	return d.check(schema, value)
}

func (d *document) check(schema element, value any) error {
	compiled, err := d.compiler.Compile(documentURL + "#" + schema.pointer)
	if err != nil {
		return err
	}
	return compiled.Validate(value)
}
