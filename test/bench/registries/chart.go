package main

import (
	"fmt"
	"html"
	"strings"
)

// The chart has a background of its own, because the page around it may use another color scheme than the browser.
const chartStart = `<svg xmlns="http://www.w3.org/2000/svg" width="%[1]d" height="%[2]d"
viewBox="0 0 %[1]d %[2]d" role="img">
<title>The figures of the first table as bars</title>
<style>
svg { --back: #ffffff; --text: #1f2328; --weak: #59636e; --first: #0969da; --other: #8c959f; font: 12px sans-serif }
@media (prefers-color-scheme: dark) {
  svg { --back: #0d1117; --text: #f0f6fc; --weak: #9198a1; --first: #4493f8; --other: #656c76 }
}
text { fill: var(--text) } .work { font-weight: bold; font-size: 13px } .figure { fill: var(--weak) }
rect { fill: var(--other) } .first { fill: var(--first) } .back { fill: var(--back) }
</style>
<rect class="back" width="100%%" height="100%%"/>
`

// chart returns an SVG with a panel for each row, in two columns. Each panel has its own scale, which begins at 0.
func (c *comparison) chart() string {
	const margin, panelWidth, nameWidth, barWidth, lineHeight = 16, 420, 80, 220, 17
	panelHeight := (len(c.systems) + 3) * lineHeight
	var svg strings.Builder
	fmt.Fprintf(&svg, chartStart, 2*panelWidth+margin, (len(c.rows)+1)/2*panelHeight+margin)
	for n, r := range c.rows {
		x, y := margin+n%2*panelWidth, margin+n/2*panelHeight+12
		text := func(class string, x int, content string) {
			fmt.Fprintf(&svg, "<text class=%q x=\"%d\" y=\"%d\">%s</text>\n", class, x, y, html.EscapeString(content))
		}
		text("work", x, r.name)
		y += lineHeight
		text("figure", x, r.figure.name)
		largest := 0.0
		for _, s := range c.systems {
			largest = max(largest, c.median(cell{r.name, s.name}, r.figure))
		}
		for position, s := range c.systems {
			label := c.label(r, s)
			if label == "" {
				continue
			}
			y += lineHeight
			width, class := 0, "other"
			if v := c.median(cell{r.name, s.name}, r.figure); v > 0 {
				width = max(1, int(barWidth*v/largest))
			}
			if position == 0 {
				class = "first"
			}
			text("system", x, s.name)
			fmt.Fprintf(&svg, "<rect class=%q x=\"%d\" y=\"%d\" width=\"%d\" height=\"12\"/>\n", class, x+nameWidth,
				y-10, width)
			text("value", x+nameWidth+width+6, label)
		}
	}
	return svg.String() + "</svg>\n"
}
