package strictjson

import (
	"encoding/json"
	"slices"

	"go.yaml.in/yaml/v4"
)

// textFields are the fields whose values consist only of strings, even if YAML would read one as a
// number or a bool.
var textFields = []string{"service", "id", "name", "zone", "tags", "metadata", "headers"}

// FromYAML converts a value to JSON. Keys, names, tags and metadata stay as they are written, so
// the version 2.10 does not become the number 2.1. FromYAML changes the YAML tags of n and its
// children.
func FromYAML(n *yaml.Node) (json.RawMessage, error) {
	keepText(n, false)
	var value any
	if err := n.Decode(&value); err != nil {
		return nil, err
	}
	return json.Marshal(value)
}

// keepText marks the scalars in n that must stay strings. If isText is set, that applies to all
// scalars except null and merge keys.
func keepText(n *yaml.Node, isText bool) {
	// YAML reads the port 0443 as the octal number 291. As a string, the port is refused instead.
	hasLeadingZero := len(n.Value) > 1 && n.Value[0] == '0'
	isOctal := n.Tag == "!!int" && hasLeadingZero
	isSpecial := n.Tag == "!!null" || n.Tag == "!!merge"
	isValue := n.Kind == yaml.ScalarNode && !isSpecial
	if isValue && (isText || isOctal) {
		n.Tag = "!!str"
	}
	for position, child := range n.Content {
		isKey := position%2 == 0 // In a mapping, keys and values alternate.
		switch {
		case n.Kind != yaml.MappingNode:
			keepText(child, isText)
		case isKey:
			keepText(child, true)
		default:
			keepText(child, isText || slices.Contains(textFields, n.Content[position-1].Value))
		}
	}
}
