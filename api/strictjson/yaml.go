package strictjson

import (
	"encoding/json"
	"slices"

	"go.yaml.in/yaml/v3"
)

// textFields have only strings in their values.
var textFields = []string{"service", "id", "name", "zone", "tags", "metadata", "headers"}

// FromYAML converts a value to JSON. Keys, names, tags and metadata stay as they are written, so the version 2.10 does
// not become the number 2.1. FromYAML changes the tags of the nodes.
func FromYAML(n *yaml.Node) (json.RawMessage, error) {
	keepText(n, false)
	var value any
	if err := n.Decode(&value); err != nil {
		return nil, err
	}
	return json.Marshal(value)
}

func keepText(n *yaml.Node, isText bool) {
	// YAML reads the port 0443 as 291. As a string, it is refused.
	isOctal := n.Tag == "!!int" && len(n.Value) > 1 && n.Value[0] == '0'
	if (isText || isOctal) && n.Kind == yaml.ScalarNode && n.Tag != "!!null" && n.Tag != "!!merge" {
		n.Tag = "!!str"
	}
	for position, child := range n.Content {
		switch {
		case n.Kind != yaml.MappingNode:
			keepText(child, isText)
		case position%2 == 0:
			keepText(child, true)
		default:
			keepText(child, isText || slices.Contains(textFields, n.Content[position-1].Value))
		}
	}
}
