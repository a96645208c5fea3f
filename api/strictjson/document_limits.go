package strictjson

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/textfile"
)

// bytesPerEntry is the average length of a line in a file that reaches both limits at once.
const bytesPerEntry = 16

// checkDensity estimates the number of values before they are parsed. Each takes hundreds of bytes
// of memory, but may take only two in the file.
func checkDensity(text []byte, limit textfile.Limit) error {
	allowed := int(limit) / bytesPerEntry
	if max(bytes.Count(text, []byte("\n")), bytes.Count(text, []byte(","))) > allowed {
		return fmt.Errorf("the file has more than the limit of %d lines or commas; check that it is the right file",
			allowed)
	}
	return nil
}

// maxKeys is the size of the largest valid map. The library compares each key with all others.
const maxKeys = api.MaxPolicies

// nodeSize is what a value counts in addition to its text, so that many empty values count too.
const nodeSize = 8

// sizeChecker adds up the text that the aliases of a file stand for, without expanding them. The
// library counts only values, and only within one call of Decode.
type sizeChecker struct {
	limit    textfile.Limit
	aliased  int
	anchored map[*yaml.Node]int // the sizes of the nodes with an anchor, once they have been measured
}

// measure returns the size of a node with its aliases expanded.
func (c *sizeChecker) measure(n *yaml.Node) (int, error) {
	if n.Kind == yaml.AliasNode {
		size, measured := c.anchored[n.Alias]
		if !measured {
			return 0, fmt.Errorf("line %d: the alias *%s is part of the value that it stands for", n.Line, n.Value)
		}
		c.aliased += size
		if c.aliased > int(c.limit) {
			return 0, fmt.Errorf("line %d: the aliases expand to more than the limit of %s; use fewer or smaller ones",
				n.Line, c.limit)
		}
		return size, nil
	}

	if n.Kind == yaml.MappingNode && len(n.Content)/2 > maxKeys {
		return 0, fmt.Errorf("line %d: the map has more than the limit of %d keys; check that it is the right file",
			n.Line, maxKeys)
	}

	if err := checkIndentation(n); err != nil {
		return 0, err
	}

	size := nodeSize + len(n.Value)
	for _, child := range n.Content {
		childSize, err := c.measure(child)
		if err != nil {
			return 0, err
		}
		size += childSize
	}
	if n.Anchor != "" {
		c.anchored[n] = size
	}
	return size, nil
}

// checkIndentation refuses the keys of a map that are indented with no-break spaces. The parser takes
// those for the beginning of an unquoted key.
func checkIndentation(n *yaml.Node) error {
	if n.Kind != yaml.MappingNode {
		return nil
	}
	for pair := range slices.Chunk(n.Content, 2) {
		key := pair[0]
		if isPlain := key.Style == 0 && key.Column > 0; isPlain && strings.HasPrefix(key.Value, "\u00a0") {
			return fmt.Errorf("line %d: %s", key.Line, noBreakSpace)
		}
	}
	return nil
}
