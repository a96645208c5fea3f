package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"unicode"

	"go.yaml.in/yaml/v3"
)

// The output formats.
const (
	formatTable = "table"
	formatJSON  = "json"
	formatYAML  = "yaml"
)

// encode prints v as JSON or YAML, with the fields that the API documents.
func (p *program) encode(v any) error { return encode(p.stdout, p.connection.format.value, v) }

func encode(w io.Writer, format string, v any) error {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", "  ")
	if err := encoder.Encode(v); err != nil {
		return err
	}
	if format == formatYAML {
		return writeYAML(w, text.Bytes())
	}
	_, err := w.Write(text.Bytes())
	return err
}

// encodeItem prints one element of a stream: as a line of JSON, or as a YAML document.
func (p *program) encodeItem(v any) error {
	if p.connection.format.value == formatYAML {
		if _, err := io.WriteString(p.stdout, "---\n"); err != nil {
			return err
		}
		return p.encode(v)
	}
	encoder := json.NewEncoder(p.stdout)
	encoder.SetEscapeHTML(false)
	return encoder.Encode(v)
}

// writeYAML converts JSON to YAML. JSON is valid YAML except for some characters that YAML requires to be escaped, so
// writeYAML only changes the style. The order of the fields stays.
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
	// Empty lists have no block style, and control characters need quotes.
	if len(n.Content) > 0 || n.Kind == yaml.ScalarNode && !strings.ContainsFunc(n.Value, unicode.IsControl) {
		n.Style = 0
	}
	for _, child := range n.Content {
		setBlockStyle(child)
	}
}

// writeTable prints rows in columns. Empty cells are printed as "-", so that every row has the same number of words.
func writeTable(w io.Writer, header []string, rows [][]string) error {
	columns := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, row := range append([][]string{header}, rows...) {
		cells := make([]string, len(row))
		for i, cell := range row {
			cells[i] = cell
			if cell == "" {
				cells[i] = "-"
			}
		}
		if _, err := io.WriteString(columns, strings.Join(cells, "\t")+"\n"); err != nil {
			return err
		}
	}
	return columns.Flush()
}

// countOf returns "1 node" or "3 nodes".
func countOf(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// printLine prints a line for people, or the value if the format is JSON or YAML.
func (p *program) printLine(value any, line string) error {
	if p.connection.format.value != formatTable {
		return p.encode(value)
	}
	_, err := fmt.Fprintln(p.stdout, line)
	return err
}
