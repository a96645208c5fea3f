package release

import (
	"fmt"
	"math"
	"os"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/registry"
)

// lineWidth leaves room for the prefix of an error within 100 columns.
const lineWidth = 100 - len("muster: ")

// newDisplay returns the function that shows the progress on the program's output.
func newDisplay(p *cli.Program) func(api.Rollout) {
	if p.Connection.Format.Value != cli.FormatTable {
		return func(api.Rollout) {}
	}
	file, isFile := p.Stdout.(*os.File)
	canMoveCursor := cli.IsTerminal(p.Stdout) && os.Getenv("TERM") != "dumb"
	if isFile && canMoveCursor {
		return updateInPlace(file)
	}
	return LogChanges(func(text string) { fmt.Fprint(p.Stdout, text) })
}

// updateInPlace returns a function that replaces what it has printed before.
func updateInPlace(terminal *os.File) func(api.Rollout) {
	var shown string
	return func(r api.Rollout) {
		text := paragraph(headline(r)) + showFigures(r)
		if r.WaitingFor != "" {
			text += paragraph("waiting for " + r.WaitingFor)
		}
		text += showWarning(r)
		if text == shown {
			return
		}
		if shown != "" {
			const upAndErase = "\r\x1b[%dA\x1b[J"
			fmt.Fprintf(terminal, upAndErase, rowsOf(shown, terminal))
		}
		fmt.Fprint(terminal, text)
		shown = text
	}
}

// rowsOf returns how many rows a text takes on a terminal, which breaks long lines.
func rowsOf(text string, terminal *os.File) (rows int) {
	width, _, err := term.GetSize(int(terminal.Fd()))
	if err != nil || width == 0 {
		return strings.Count(text, "\n")
	}
	for line := range strings.Lines(text) {
		columns := utf8.RuneCountInString(strings.TrimSuffix(line, "\n"))
		rows += (columns + width - 1) / width
	}
	return rows
}

// LogChanges returns a function that prints whole lines when a rollout has a new step, waits for
// something else, or has another warning. New figures alone print nothing until the end.
func LogChanges(printLines func(string)) func(api.Rollout) {
	var logged api.Rollout
	return func(r api.Rollout) {
		isFirst := logged.ID == 0
		if isFirst {
			printLines(paragraph(showStart(r)))
			logged.ID = r.ID
		}
		// WaitingFor is empty for a moment after a start and after an election.
		hasChanged := r.Step != logged.Step || !sameWords(r.WaitingFor, logged.WaitingFor)
		if r.WaitingFor != "" && hasChanged {
			printLines(paragraph(showStep(r) + ": waiting for " + r.WaitingFor))
			logged.Step = r.Step
			logged.WaitingFor = r.WaitingFor
		}
		if !r.State.Active() {
			printLines(showFigures(r))
		}
		if r.Warning != "" && !sameWords(r.Warning, logged.Warning) {
			printLines(showWarning(r))
			logged.Warning = r.Warning
		}
	}
}

var numbers = regexp.MustCompile(`[0-9.]+`)

// sameWords reports whether two texts differ only in their numbers.
func sameWords(a, b string) bool {
	return numbers.ReplaceAllString(a, "") == numbers.ReplaceAllString(b, "")
}

func showStart(r api.Rollout) string {
	var shares []string
	for _, share := range r.Plan {
		shares = append(shares, fmt.Sprintf("%g%%", share))
	}
	return fmt.Sprintf("%s %s: started at %s, with steps of %s",
		r.Service, r.Version, cli.LocalTime(r.StartedAt.Time()), strings.Join(shares, ", "))
}

func showStep(r api.Rollout) string {
	if r.Step == 0 {
		return "before the first step, 0%"
	}
	return fmt.Sprintf("step %d of %d, %g%%", r.Step, len(r.Plan), r.Share)
}

func headline(r api.Rollout) string {
	if !r.State.Active() {
		return showStart(r)
	}
	const barWidth = 20
	filled := int(math.Ceil(r.Share / allCalls * barWidth))
	bar := strings.Repeat("#", filled) + strings.Repeat(".", barWidth-filled)
	return fmt.Sprintf("%s %s [%s] %s, since %s", r.Service, r.Version, bar, showStep(r), cli.LocalTime(r.Since.Time()))
}

// showFigures returns a table of both groups, or "" before the first step.
func showFigures(r api.Rollout) string {
	if r.Step == 0 {
		return ""
	}
	row := func(name string, f registry.RolloutFigures) []string {
		count := func(n uint64) string { return strconv.FormatUint(n, 10) }
		return []string{
			name, count(f.Calls), count(f.Failed), count(f.ClientErrors),
			cli.ShowLatency(f.Median), cli.ShowLatency(f.P90), count(f.Crashes),
		}
	}
	header := []string{"VERSION", "CALLS", "FAILED", "4XX", "MEDIAN", "P90", "CRASHES"}
	return cli.Table(header, [][]string{row(fmt.Sprintf("%.30s", r.Version), r.Canary), row("the rest", r.Rest)})
}

func showWarning(r api.Rollout) string {
	if r.Warning == "" {
		return ""
	}
	return paragraph("warning: " + r.Warning)
}

func showDetached(r api.Rollout) string {
	text := Verdict(r)
	switch r.State {
	case registry.RolloutWaiting:
		text = fmt.Sprintf("the rollout of %s %s waits for its instances; start them now", r.Service, r.Version)
	case registry.RolloutRunning:
		text = fmt.Sprintf("the rollout of %s %s is at %s", r.Service, r.Version, showStep(r))
	}
	return paragraph(text) + showWarning(r)
}

// Verdict describes a rollout that has ended, in one sentence.
func Verdict(r api.Rollout) string {
	return fmt.Sprintf("%s %s was %s: %s", r.Service, r.Version, r.State.Words(), r.Message)
}

// showVerdict gives the reason for a failure its own line.
func showVerdict(r api.Rollout) string {
	if r.State == registry.RolloutPromoted {
		return paragraph(Verdict(r))
	}
	return paragraph(fmt.Sprintf("%s %s was %s:", r.Service, r.Version, r.State.Words())) + "  " + paragraph(r.Message)
}

func showWayBack(r api.Rollout) string {
	if len(r.Replaced) == 0 {
		return ""
	}
	return paragraph(fmt.Sprintf("until you stop the old instances, 'muster rollout %s --abort' goes back", r.Service))
}

// paragraph escapes a text, and breaks it into lines between its words.
func paragraph(text string) string {
	var lines, line string
	for word := range strings.FieldsSeq(escape.Line(text)) {
		switch {
		case line == "":
			line = word
		case utf8.RuneCountInString(line+" "+word) > lineWidth:
			lines += line + "\n"
			line = "  " + word
		default:
			line += " " + word
		}
	}
	return lines + line + "\n"
}
