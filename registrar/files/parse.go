// Package files reads instances and policies from YAML and JSON files, and applies them to the
// registry.
package files

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/musterhq/muster/api/strictjson"
	"github.com/musterhq/muster/internal/textfile"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

// instanceFields are the fields of an instance that a file may set.
// The API accepts some more and ignores them, such as maintenance.
var instanceFields = []string{
	"service", "id", "address", "port", "zone", "weight", "tags", "metadata", "checks", "identity",
}

// ownerPrefix tells the owners of files from those of other sources.
const ownerPrefix = "file:"

// Set is the content of several files. The zero Set is empty.
type Set struct {
	owners   map[string][]registrar.Entry
	policies []policy
	origins  map[string]string // of each instance and policy, to find duplicates
}

type policy struct {
	origin string
	registry.Policy
}

// Add checks a file and adds its content. The error names the line of each wrong instance and
// policy. Do not use the set after an error.
func (s *Set) Add(name string, text []byte) error {
	if s.owners == nil {
		s.owners = map[string][]registrar.Entry{}
		s.origins = map[string]string{}
	}

	documents, err := strictjson.Documents(text, textfile.Large)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if len(documents) == 0 { // The command that should have written the file may have failed.
		return fmt.Errorf("%s is empty: expected an owner field and at least one of instances or policies", name)
	}
	p := parser{set: s, file: name}
	for _, document := range documents {
		p.document(document)
	}
	return errors.Join(p.errs...)
}

// parser adds one file to a set, and collects its errors.
type parser struct {
	set  *Set
	file string
	errs []error
}

func (p *parser) document(n *yaml.Node) {
	fields, ok := p.fields(n, "owner", "instances", "policies")
	if !ok {
		return
	}
	name := fields["owner"]
	isText := name.Kind == yaml.ScalarNode && name.Tag != "!!null"
	if !isText || !registry.ValidName(name.Value) {
		p.check(n, invalid("owner", `must be a name, such as "databases", that identifies this file's instances`))
		return
	}
	owner := ownerPrefix + name.Value
	instances := fields["instances"]
	policies := fields["policies"]

	entries := p.set.owners[owner]
	for _, item := range p.content(&instances, yaml.SequenceNode, "instances must be a list, or [] for none") {
		entries = append(entries, p.instance(owner, item))
	}
	// Only an explicit list of instances may cause pruning.
	// A file without one has only policies, or was cut off.
	if !instances.IsZero() {
		p.set.owners[owner] = entries
	} else if policies.IsZero() {
		p.check(n, errors.New(`an "instances" or "policies" field is required; `+
			"for an empty list, write 'instances: []'"))
	}

	keysAndValues := p.content(&policies, yaml.MappingNode, "policies must be a map keyed by service name")
	for pair := range slices.Chunk(keysAndValues, 2) {
		p.policy(pair[0], pair[1])
	}
}

func (p *parser) instance(owner string, n *yaml.Node) registrar.Entry {
	var i registry.Instance
	if !p.hasOnlyFields(n, instanceFields) || !p.check(n, decode(n, &i)) {
		return registrar.Entry{}
	}
	if _, ok := i.Metadata[registrar.OwnerKey]; ok {
		p.check(n, invalid("metadata."+registrar.OwnerKey, "is set automatically from the file's owner field"))
	}
	i, err := registrar.Prepare(owner, i)
	if p.check(n, err) {
		p.checkUnique(n, fmt.Sprintf("instance %s of service %s", i.ID, i.Service))
	}
	return registrar.Entry{Origin: p.origin(n.Line), Instance: i}
}

func (p *parser) policy(service, n *yaml.Node) {
	var decoded registry.Policy
	if !p.check(n, decode(n, &decoded)) {
		return
	}
	if decoded.Service != "" {
		p.check(n, invalid("service", "must be omitted; the service name is taken from the enclosing YAML key"))
	}
	decoded.Service = service.Value
	decoded = decoded.Normalize()
	p.check(n, decoded.Validate())
	p.checkUnique(service, "policy for service "+decoded.Service)
	p.set.policies = append(p.set.policies, policy{origin: p.origin(service.Line), Policy: decoded})
}

// fields returns the fields of a node, and reports whether all are known.
func (p *parser) fields(n *yaml.Node, known ...string) (fields map[string]yaml.Node, ok bool) {
	if cmp.Or(n.Alias, n).Kind != yaml.MappingNode {
		return nil, p.check(n, fmt.Errorf("expected a map with fields such as %s and %s", known[0], known[1]))
	}
	ok = p.check(n, n.Decode(&fields))
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if !slices.Contains(known, name) {
			ok = p.check(n, invalid(name, "unknown field; valid fields are "+strings.Join(known, ", ")))
		}
	}
	return fields, ok
}

// hasOnlyFields is like [parser.fields], but saves the time of decoding a node whose keys are known.
func (p *parser) hasOnlyFields(n *yaml.Node, known []string) bool {
	ok := n.Kind == yaml.MappingNode
	for pair := range slices.Chunk(n.Content, 2) {
		ok = ok && slices.Contains(known, pair[0].Value)
	}
	if !ok {
		_, ok = p.fields(n, known...)
	}
	return ok
}

// content returns the children of a node, which must be of the given kind, or be missing from the
// file.
func (p *parser) content(n *yaml.Node, kind yaml.Kind, problem string) []*yaml.Node {
	if n.Kind != kind && !n.IsZero() {
		p.check(n, errors.New(problem))
		return nil
	}
	return n.Content
}

func (p *parser) checkUnique(n *yaml.Node, what string) {
	if first, ok := p.set.origins[what]; ok {
		p.check(n, fmt.Errorf("%s is already defined in %s", what, first))
	}
	p.set.origins[what] = p.origin(n.Line)
}

// check reports whether err is nil. If it is not, check records it with its line within the node n.
func (p *parser) check(n *yaml.Node, err error) bool {
	if err == nil {
		return true
	}
	line := n.Line
	if wrong, ok := errors.AsType[*registry.InvalidError](err); ok {
		line = lineOf(n, n.Line, "."+wrong.Field)
	}
	p.errs = append(p.errs, fmt.Errorf("%s: %w", p.origin(line), err))
	return false
}

func (p *parser) origin(line int) string { return fmt.Sprintf("%s, line %d", p.file, line) }

// lineOf returns the line of a path such as .checks[0].port within a node.
// If only the start of the path exists, it returns the line of that part. If no part exists, it
// returns the given line.
func lineOf(n *yaml.Node, line int, path string) int {
	for position, child := range n.Content {
		key := child
		steps := []string{fmt.Sprintf("[%d]", position)}
		if n.Kind == yaml.MappingNode {
			isKey := position%2 == 0 // The children of a mapping are keys and values in turn.
			if isKey {
				continue
			}
			key = n.Content[position-1]
			steps = []string{"." + key.Value, fmt.Sprintf("[%q]", key.Value)}
		}
		for _, step := range steps {
			rest, ok := strings.CutPrefix(path, step)
			isWholeStep := rest == "" || rest[0] == '.' || rest[0] == '['
			if ok && isWholeStep {
				return lineOf(child, key.Line, rest)
			}
		}
	}
	return line
}

// decode decodes a node by the rules of the API.
func decode(n *yaml.Node, v any) error {
	if cmp.Or(n.Alias, n).Kind != yaml.MappingNode {
		return errors.New("expected a YAML mapping; use {} for an empty one")
	}
	body, err := strictjson.FromYAML(n)
	if err != nil {
		return err
	}
	return strictjson.Decode(body, v)
}

func invalid(field, reason string) error {
	return &registry.InvalidError{Field: field, Reason: reason}
}
