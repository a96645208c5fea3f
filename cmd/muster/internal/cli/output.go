package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"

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
	if format != FormatYAML {
		encoder.SetIndent("", "  ")
	}
	if err := encoder.Encode(v); err != nil {
		return err
	}
	if format == FormatYAML {
		return writeYAML(w, &text, yamlPartLeaves)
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
