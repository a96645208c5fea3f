package cli

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"io"
	"slices"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v4"
)

// yamlPartLeaves is how many scalars and empty collections are encoded at a time.
const yamlPartLeaves = 200

// writeYAML converts JSON to YAML in block style. The order of the fields stays.
func writeYAML(w io.Writer, text io.Reader, partLeaves int) error {
	c := yamlConverter{
		input:      jsontext.NewDecoder(text, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true)),
		output:     w,
		document:   &yaml.Node{Kind: yaml.DocumentNode},
		partLeaves: partLeaves,
	}
	if err := c.readValue(c.document); err != nil {
		return err
	}
	return c.writePart()
}

// yamlConverter converts a document in parts, because the YAML library needs about 1 KiB for each
// key and value until the end of a document.
//
// Each part is a document of its own, which begins with the path to the last leaf of the part before
// it. So the library gives the following lines the right indentation, and the converter only has to
// skip the lines of that path.
type yamlConverter struct {
	input      *jsontext.Decoder
	output     io.Writer
	partLeaves int

	document *yaml.Node // the current part
	leaves   int        // how many were added to it
	skip     int        // the bytes at its beginning that repeat the part before it
}

// readValue reads a JSON value, and appends it to a node.
func (c *yamlConverter) readValue(parent *yaml.Node) error {
	n, err := c.readNode(parent)
	if err != nil {
		return err
	}
	if n.Kind != yaml.ScalarNode {
		if err := c.readElements(n); err != nil {
			return err
		}
	}
	if len(n.Content) > 0 {
		return nil
	}
	c.leaves++
	if c.leaves < c.partLeaves {
		return nil
	}
	return c.beginNextPart()
}

// readElements reads the rest of an array or an object.
func (c *yamlConverter) readElements(collection *yaml.Node) error {
	for c.input.PeekKind() != jsontext.KindEndArray && c.input.PeekKind() != jsontext.KindEndObject {
		if collection.Kind == yaml.MappingNode {
			if _, err := c.readNode(collection); err != nil {
				return err
			}
		}
		if err := c.readValue(collection); err != nil {
			return err
		}
	}
	_, err := c.input.ReadToken()
	return err
}

// readNode reads a scalar or the beginning of a collection, and appends it to a node.
func (c *yamlConverter) readNode(parent *yaml.Node) (*yaml.Node, error) {
	token, err := c.input.ReadToken()
	if err != nil {
		return nil, err
	}
	n := &yaml.Node{Kind: yaml.ScalarNode}
	switch token.Kind() {
	case jsontext.KindBeginObject:
		n.Kind = yaml.MappingNode
	case jsontext.KindBeginArray:
		n.Kind = yaml.SequenceNode
	case jsontext.KindString:
		n.Tag = "!!str"
		n.Value = token.String()
		if needsQuotes(n.Value) {
			n.Style = yaml.DoubleQuotedStyle
		}
	case jsontext.KindNumber:
		n.Value = token.String()
		if !strings.Contains(n.Value, ".") {
			n.Value = strings.Replace(n.Value, "e", ".0e", 1) // In YAML 1.1, 1e-7 is a string.
		}
	default:
		n.Value = token.String()
	}
	parent.Content = append(parent.Content, n)
	return n, nil
}

// beginNextPart writes the current part, and reduces it to the path to its last leaf.
func (c *yamlConverter) beginNextPart() error {
	if err := c.writePart(); err != nil {
		return err
	}
	for n := c.document; len(n.Content) > 0; n = n.Content[len(n.Content)-1] {
		last := len(n.Content) - 1
		if n.Kind == yaml.MappingNode {
			last-- // The key stays too.
		}
		n.Content = slices.Delete(n.Content, 0, last)
	}
	path, err := c.encodePart()
	c.skip = len(path)
	c.leaves = 0
	return err
}

func (c *yamlConverter) writePart() error {
	text, err := c.encodePart()
	if err != nil {
		return err
	}
	_, err = c.output.Write(text[c.skip:])
	return err
}

func (c *yamlConverter) encodePart() ([]byte, error) {
	var text bytes.Buffer
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	err := errors.Join(encoder.Encode(c.document), encoder.Close())
	return text.Bytes(), err
}

// needsQuotes reports whether a reader might take a string for something else. The encoder knows
// only YAML 1.2, but YAML 1.1 has more special values, such as no, 1:30 and =. The switch lists
// those that start with a letter.
func needsQuotes(text string) bool {
	switch strings.ToLower(text) {
	case "y", "n", "yes", "no", "on", "off", "true", "false", "null":
		return true
	}
	startsWithLetter := strings.IndexFunc(text, unicode.IsLetter) == 0
	isUnprintable := func(r rune) bool { return !unicode.IsPrint(r) }
	return !startsWithLetter || strings.ContainsFunc(text, isUnprintable)
}
