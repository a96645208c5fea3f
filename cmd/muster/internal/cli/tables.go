package cli

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/musterhq/muster/internal/escape"
)

// columnGap separates the columns of a table.
const columnGap = "  "

// Table formats a header and rows, see [AlignColumns].
func Table(header []string, rows [][]string) string {
	return AlignColumns(make([]int, len(header)), append([][]string{header}, rows...))
}

// NarrowTable is like [Table], but fits into 120 columns. It shortens the cells of the named
// columns, the widest first.
func NarrowTable(header []string, rows [][]string, mayShorten ...string) string {
	const maxWidth, minColumn = 120, 12
	rows = append([][]string{header}, rows...)
	widths := make([]int, len(header))
	AlignColumns(widths, rows)

	excess := len(columnGap)*(len(header)-1) - maxWidth
	var columns []int
	for n, width := range widths {
		excess += width
		if slices.Contains(mayShorten, header[n]) {
			columns = append(columns, n)
		}
	}
	for range excess {
		widest := slices.MaxFunc(columns, func(a, b int) int { return widths[a] - widths[b] })
		if widths[widest] > minColumn {
			widths[widest]--
		}
	}
	for _, row := range rows {
		for _, n := range columns {
			row[n] = shorten(row[n], widths[n])
		}
	}
	return AlignColumns(widths, rows)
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

// AlignColumns formats rows, and raises the widths of the columns to fit them. An empty cell
// becomes "-", so that every row has the same number of words. AlignColumns changes both the widths
// and the rows.
func AlignColumns(widths []int, rows [][]string) string {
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
			fmt.Fprintf(&text, "%-*s%s", widths[n], cell, columnGap)
		}
		text.WriteString(row[last] + "\n")
	}
	return text.String()
}
