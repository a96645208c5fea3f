package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v4"

	"github.com/musterhq/muster/internal/escape"
)

// The output formats.
const (
	FormatTable = "table"
	FormatJSON  = "json"
	FormatYAML  = "yaml"
)

// Print prints text for people, and then the hints that were added since the last call. If the
// format is JSON or YAML, it prints only the value.
func (p *Program) Print(value any, text string) error {
	if format := p.Connection.Format.Value; format != FormatTable {
		return Encode(p.Stdout, format, value)
	}
	_, err := io.WriteString(p.Stdout, text)
	for _, hint := range p.hints {
		fmt.Fprintln(p.Stderr, hint)
	}
	p.hints = nil
	return err
}

// Hintf adds a line that [Program.Print] writes to the standard error, below text for people.
func (p *Program) Hintf(format string, args ...any) {
	p.hints = append(p.hints, fmt.Sprintf(format, args...))
}

// Encode prints v as JSON or YAML, with the fields that the API documents.
func Encode(w io.Writer, format string, v any) error {
	w = escape.Writer{Writer: w}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	if err := encoder.Encode(v); err != nil {
		return err
	}
	if format == FormatYAML {
		return writeYAML(w, text.Bytes())
	}
	_, err := w.Write(text.Bytes())
	return err
}

// EncodeItem prints one element of a stream: as a line of JSON, or as a YAML document.
func (p *Program) EncodeItem(v any) error {
	if p.Connection.Format.Value == FormatYAML {
		if _, err := io.WriteString(p.Stdout, "---\n"); err != nil {
			return err
		}
		return Encode(p.Stdout, FormatYAML, v)
	}
	encoder := json.NewEncoder(escape.Writer{Writer: p.Stdout})
	encoder.SetEscapeHTML(false)
	return encoder.Encode(v)
}

// writeYAML converts JSON to YAML. JSON is valid YAML except for some characters that YAML requires
// to be escaped, so writeYAML only changes the style. The order of the fields stays.
func writeYAML(w io.Writer, text []byte) error {
	var escaped bytes.Buffer
	for _, r := range string(text) {
		if r > '~' && !unicode.IsPrint(r) {
			fmt.Fprintf(&escaped, `\U%08X`, r)
		} else {
			escaped.WriteRune(r)
		}
	}
	var document yaml.Node
	if err := yaml.Unmarshal(escaped.Bytes(), &document); err != nil {
		return err
	}
	setBlockStyle(&document)
	encoder := yaml.NewEncoder(w)
	encoder.SetIndent(2)
	if err := encoder.Encode(&document); err != nil {
		return err
	}
	return encoder.Close()
}

func setBlockStyle(n *yaml.Node) {
	switch {
	case len(n.Content) > 0, n.Tag == "!!str" && !needsQuotes(n.Value): // Empty lists have no block style.
		n.Style = 0
	case n.Tag == "!!float" && !strings.Contains(n.Value, "."):
		n.Value = strings.Replace(n.Value, "e", ".0e", 1) // In YAML 1.1, 1e-7 is a string.
	}
	for _, child := range n.Content {
		setBlockStyle(child)
	}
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
