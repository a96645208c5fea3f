package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/musterhq/muster/cmd/muster/nonblocking"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/registry"
)

// The output formats.
const (
	formatTable = "table"
	formatJSON  = "json"
	formatYAML  = "yaml"
)

// print prints text for people. If the format is JSON or YAML, it prints the value instead.
func (p *program) print(value any, text string) error {
	if format := p.connection.format.value; format != formatTable {
		return encode(p.stdout, format, value)
	}
	_, err := io.WriteString(p.stdout, text)
	for _, hint := range p.hints {
		fmt.Fprintln(p.stderr, hint)
	}
	return err
}

// hintf adds a line that [program.print] writes to the standard error, below text for people.
func (p *program) hintf(format string, args ...any) {
	p.hints = append(p.hints, fmt.Sprintf(format, args...))
}

// encode prints v as JSON or YAML, with the fields that the API documents.
func encode(w io.Writer, format string, v any) error {
	w = escape.Writer{Writer: w}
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
		return encode(p.stdout, formatYAML, v)
	}
	encoder := json.NewEncoder(escape.Writer{Writer: p.stdout})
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

// needsQuotes reports whether a reader might take a string for something else. The encoder knows only YAML 1.2, but
// YAML 1.1 has more special values, such as no, 1:30 and =. Only a few of them start with a letter.
func needsQuotes(text string) bool {
	switch strings.ToLower(text) {
	case "y", "n", "yes", "no", "on", "off", "true", "false", "null":
		return true
	}
	return strings.IndexFunc(text, unicode.IsLetter) != 0 || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) })
}

func table(header []string, rows [][]string) string {
	return alignColumns(make([]int, len(header)), append([][]string{header}, rows...))
}

// narrowTable is like [table], but fits into 120 columns. It shortens the cells of the named columns, the widest first.
func narrowTable(header []string, rows [][]string, mayShorten ...string) string {
	const maxWidth, minColumn = 120, 12
	rows = append([][]string{header}, rows...)
	widths := make([]int, len(header))
	alignColumns(widths, rows)
	excess := 2*(len(header)-1) - maxWidth
	var columns []int
	for n, width := range widths {
		if excess += width; slices.Contains(mayShorten, header[n]) {
			columns = append(columns, n)
		}
	}
	for range excess {
		if widest := slices.MaxFunc(columns, func(a, b int) int { return widths[a] - widths[b] }); widths[widest] > minColumn {
			widths[widest]--
		}
	}
	for _, row := range rows {
		for _, n := range columns {
			row[n] = shorten(row[n], widths[n])
		}
	}
	return alignColumns(widths, rows)
}

// shorten removes the middle of a text that is too long.
// Names often differ at their end, and errors have their cause there.
func shorten(text string, width int) string {
	runes := []rune(text)
	if len(runes) <= width {
		return text
	}
	return string(runes[:(width-1)/2]) + "…" + string(runes[len(runes)-width/2:])
}

// alignColumns formats rows, and raises the widths of the columns to fit them. An empty cell becomes "-", so that every
// row has the same number of words.
func alignColumns(widths []int, rows [][]string) string {
	for _, row := range rows {
		for n, cell := range row {
			row[n] = cmp.Or(escape.Line(cell), "-")
			widths[n] = max(widths[n], utf8.RuneCountInString(row[n]))
		}
	}
	var text strings.Builder
	for _, row := range rows {
		last := len(row) - 1
		for n, cell := range row[:last] {
			fmt.Fprintf(&text, "%-*s  ", widths[n], cell)
		}
		text.WriteString(row[last] + "\n")
	}
	return text.String()
}

// countOf returns "1 node" or "3 nodes".
func countOf(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

func addressOf(i *registry.Instance) string { return net.JoinHostPort(i.Address, strconv.Itoa(i.Port)) }

func statusOf(i *registry.Instance) string {
	if i.Maintenance.Enabled {
		return string(i.Status) + ",maintenance"
	}
	return string(i.Status)
}

// localTime formats a time in the local time zone, with the date unless it is today.
func localTime(t time.Time) string {
	t = t.Local()
	if t.Format(time.DateOnly) == time.Now().Format(time.DateOnly) {
		return t.Format(time.TimeOnly)
	}
	return t.Format(time.DateTime)
}

// singleLine removes line breaks and control characters, because the text may be the output of a health check.
func singleLine(text string) string {
	return strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || !strconv.IsPrint(r) }), " ")
}

// joinOr returns "a, b or c".
func joinOr(words []string) string {
	last := len(words) - 1
	if last < 1 {
		return strings.Join(words, "")
	}
	return strings.Join(words[:last], ", ") + " or " + words[last]
}

// detachOutput lets a command continue when the reader of its output is slow or gone, for example while journald
// restarts. It is for commands whose purpose is not their output. The others exit quietly with their reader, as usual.
func (p *program) detachOutput(reportLost nonblocking.LossReport) {
	// By default, a write to a closed pipe terminates the process.
	// If the signal were ignored, child processes would ignore it, too.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	p.stdout = nonblocking.NewWriter(p.stdout, reportLost)
	p.stderr = nonblocking.NewWriter(p.stderr, reportLost)
}

// flushOutput waits until detached output is written, but not for a reader that does not keep up.
func (p *program) flushOutput() {
	for _, w := range []io.Writer{p.stdout, p.stderr} {
		if d, ok := w.(*nonblocking.Writer); ok {
			d.Flush()
		}
	}
}

func reportLostLines(w io.Writer, lines int) {
	fmt.Fprintf(w, "muster: %s of output could not be written\n", countOf(lines, "line"))
}
