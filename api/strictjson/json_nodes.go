package strictjson

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"io"

	"go.yaml.in/yaml/v4"
)

// parseJSON returns the values of a JSON file as YAML nodes. The YAML parser refuses some valid
// JSON, such as an escaped emoji, and changes strings with U+0085.
func parseJSON(text []byte) (roots []*yaml.Node, _ error) {
	// A duplicate name is reported later, with its line.
	decoder := jsontext.NewDecoder(bytes.NewBuffer(text), allowLoneSurrogates, jsontext.AllowDuplicateNames(true))
	p := jsonParser{decoder: decoder, text: text, line: 1}
	for {
		root, err := p.value()
		if errors.Is(err, io.EOF) {
			return roots, nil
		}
		if err != nil {
			return nil, err
		}
		roots = append(roots, root)
	}
}

type jsonParser struct {
	decoder *jsontext.Decoder
	text    []byte
	offset  int64 // up to which the lines have been counted
	line    int
}

func (p *jsonParser) value() (*yaml.Node, error) {
	token, err := p.decoder.ReadToken()
	if err != nil {
		return nil, err
	}
	end := p.decoder.InputOffset()
	p.line += bytes.Count(p.text[p.offset:end], []byte("\n"))
	p.offset = end

	n := &yaml.Node{Kind: yaml.ScalarNode, Line: p.line}
	switch token.Kind() {
	case '{':
		n.Kind = yaml.MappingNode
		return n, p.addChildren(n, '}')
	case '[':
		n.Kind = yaml.SequenceNode
		return n, p.addChildren(n, ']')
	case '"':
		n.Tag = "!!str"
	case 'n':
		n.Tag = "!!null"
	}
	n.Value = token.String()
	return n, nil
}

func (p *jsonParser) addChildren(n *yaml.Node, closing jsontext.Kind) error {
	for p.decoder.PeekKind() != closing {
		child, err := p.value()
		if err != nil {
			return err
		}
		n.Content = append(n.Content, child)
	}
	_, err := p.decoder.ReadToken()
	return err
}
