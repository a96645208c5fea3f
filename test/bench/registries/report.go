package main

import (
	"bytes"
	"debug/buildinfo"
	"embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"text/template"
	"time"

	"github.com/dustin/go-humanize"
	"golang.org/x/sys/unix"
)

//go:embed *.tmpl
var templates embed.FS

// writePage fills in the template of the same name.
func writePage(dir, name string, values map[string]any) error {
	var page bytes.Buffer
	if err := template.Must(template.ParseFS(templates, name+".tmpl")).Execute(&page, values); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, name), page.Bytes(), 0o644)
}

// figure is one number of a result.
type figure struct {
	name, unit string
	of         func(result) float64
}

var (
	rate   = figure{"rate, more is better", "/s", func(r result) float64 { return r.rate }}
	p50    = figure{"p50, less is better", " ms", func(r result) float64 { return r.p50 }}
	p99    = figure{"p99, less is better", " ms", func(r result) float64 { return r.p99 }}
	cpu    = figure{"CPU, less is better", " µs", func(r result) float64 { return r.cpu }}
	cores  = figure{"share of a core, less is better", "%", func(r result) float64 { return r.cores }}
	memory = figure{"RSS, less is better", " MiB", func(r result) float64 { return r.memory }}
)

// format returns at least three digits, or nothing for 0.
func (f figure) format(v float64) string {
	switch {
	case v == 0:
		return ""
	case v < 10:
		return fmt.Sprintf("%.2f%s", v, f.unit)
	case v < 100:
		return fmt.Sprintf("%.1f%s", v, f.unit)
	}
	return humanize.Comma(int64(v+0.5)) + f.unit
}

func ratio(a, b float64) string {
	if a == 0 || b == 0 {
		return ""
	}
	return fmt.Sprintf("%.2f", a/b)
}

// medianRatio returns the median of ratios, or nothing if there are none.
func medianRatio(ratios []float64) string {
	if len(ratios) == 0 {
		return ""
	}
	return fmt.Sprintf("%.2f", median(ratios))
}

// quartiles returns the range of the middle half of ratios, or nothing if there are too few.
func quartiles(ratios []float64) string {
	if len(ratios) < 4 {
		return ""
	}
	return fmt.Sprintf("%.2f to %.2f", percentile(ratios, 25), percentile(ratios, 75))
}

// table returns Markdown with aligned columns, which is readable in a terminal too. The first line is the heading.
func table(lines [][]string) string {
	var text strings.Builder
	w := tabwriter.NewWriter(&text, 0, 0, 1, ' ', 0)
	for _, line := range slices.Insert(lines, 1, slices.Repeat([]string{"---"}, len(lines[0]))) {
		fmt.Fprintf(w, "| %s\t|\n", strings.Join(line, "\t| "))
	}
	_ = w.Flush()
	return text.String()
}

// summary returns a line for each row. The first system is compared with the others.
func (c *comparison) summary() string {
	lines := [][]string{{"work", "figure"}}
	for _, s := range c.systems {
		lines[0] = append(lines[0], s.name)
	}
	for _, s := range c.systems[1:] {
		lines[0] = append(lines[0], c.systems[0].name+" ÷ "+s.name)
	}
	for _, r := range c.rows {
		line := []string{r.name, r.figure.name}
		for _, s := range c.systems {
			line = append(line, c.label(r, s))
		}
		for _, s := range c.systems[1:] {
			line = append(line, medianRatio(c.ratios(r.name, c.systems[0].name, s.name, r.figure)))
		}
		lines = append(lines, line)
	}
	return table(lines)
}

// label returns the figure that is compared, and the number of errors if there are any.
func (c *comparison) label(r row, s *system) string {
	at := cell{r.name, s.name}
	text := r.figure.format(c.median(at, r.figure))
	if n := c.failed[at].count; n > 0 {
		return strings.TrimSpace(fmt.Sprintf("%s (errors: %d)", text, n))
	}
	return text
}

// details returns a line for each row and system, then the errors, and the reasons for empty cells.
func (c *comparison) details() string {
	first := c.systems[0].name
	lines := [][]string{
		{
			"work", "system", "rate", "p50", "p99", "CPU", "CPU: " + first + " ÷ system",
			"first table: quartiles", "errors",
		},
	}
	var notes []string
	for _, r := range c.rows {
		for _, s := range c.systems {
			at := cell{r.name, s.name}
			if reason := s.lacks[r.needs]; reason != "" {
				notes = append(notes, fmt.Sprintf("- Some rows lack %s, because %s.\n", s.name, reason))
			}
			if err := c.failed[at].first; err != nil {
				notes = append(notes, fmt.Sprintf("- An error of %s in %q: %q\n", s.name, r.name, err))
			}
			if len(c.values(at, r.figure)) == 0 || r.figure.name == memory.name || r.figure.name == cores.name {
				continue
			}
			line := []string{
				r.name, s.name, rate.format(c.median(at, rate)), p50.format(c.median(at, p50)), p99.format(c.p99(at)),
				cpu.format(c.median(at, cpu)),
			}
			cpuRatio, spread := "", ""
			if s.name != first {
				cpuRatio, spread = medianRatio(c.ratios(r.name, first, s.name, cpu)),
					quartiles(c.ratios(r.name, first, s.name, r.figure))
			}
			lines = append(lines, append(line, cpuRatio, spread, fmt.Sprint(c.failed[at].count)))
		}
	}
	slices.Sort(notes)
	return table(lines) + "\n" + strings.Join(slices.Compact(notes), "")
}

// conditions returns a list with the date, the machine and the versions.
func conditions(systems []*system, began time.Time) string {
	find := func(path, pattern string) string {
		text, _ := os.ReadFile(path)
		if match := regexp.MustCompile(pattern).FindSubmatch(text); match != nil {
			return string(match[1])
		}
		return "unknown"
	}
	var machine unix.Sysinfo_t
	_ = unix.Sysinfo(&machine)
	var text strings.Builder
	fmt.Fprintf(&text, "- Date: %s. The run took %s.\n- Machine: %d cores (%s, %s), %s of memory, Linux %s.\n",
		began.UTC().Format(time.DateOnly), time.Since(began).Round(time.Second),
		runtime.NumCPU(), find("/proc/cpuinfo", `model name\s*: (.*)`), runtime.GOARCH,
		humanize.IBytes(uint64(machine.Totalram)*uint64(machine.Unit)), find("/proc/sys/kernel/osrelease", `([\d.]+)`))
	for _, s := range systems {
		fmt.Fprintf(&text, "- %s: %s.\n", s.name, version(s))
	}
	return text.String()
}

func version(s *system) string {
	if s.name == "Consul" { // Its releases have no version in their build information.
		text, _ := exec.Command(s.binary, "version").Output()
		line, _, _ := strings.Cut(string(text), "\n")
		return strings.TrimPrefix(line, "Consul ")
	}
	info, err := buildinfo.ReadFile(s.binary)
	if err != nil {
		return "unknown version"
	}
	var text strings.Builder
	text.WriteString(info.Main.Version)
	for _, module := range info.Deps {
		if strings.HasPrefix(module.Path, "github.com/hashicorp/raft") {
			text.WriteString(", " + strings.TrimPrefix(module.Path, "github.com/") + " " + module.Version)
		}
	}
	return text.String() + ", " + info.GoVersion
}
