// Package escape sanitizes client-supplied text so that it cannot inject terminal control sequences
// or forge log lines. Use it on whole messages, such as a library error that embeds client input.
// To quote a single value, use %q instead.
package escape

import (
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf16"
)

// Line replaces line breaks and other unprintable characters with escapes of JSON, such as \u001b.
// Invalid UTF-8 becomes U+FFFD.
func Line(text string) string {
	return strings.ReplaceAll(lines(text), "\n", `\n`)
}

// lines is like [Line], but keeps the line breaks.
func lines(text string) string {
	var escaped strings.Builder
	for _, r := range text {
		if r == '\n' || unicode.IsGraphic(r) {
			escaped.WriteRune(r)
			continue
		}
		for _, unit := range utf16.AppendRune(nil, r) {
			fmt.Fprintf(&escaped, `\u%04x`, unit)
		}
	}
	return escaped.String()
}

// Writer escapes the unprintable characters that encoders of JSON and YAML leave, such as U+202E.
// Each write must have whole characters.
type Writer struct{ io.Writer }

func (w Writer) Write(text []byte) (int, error) {
	_, err := io.WriteString(w.Writer, lines(string(text)))
	return len(text), err
}
