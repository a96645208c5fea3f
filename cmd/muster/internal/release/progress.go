package release

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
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
		text := showStats(r) + showWarning(r)
		if r.Progress != nil {
			text = paragraph(showStep(r)) + showProgressBar(r.Progress) + text
		}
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

// LogChanges returns a display for output that is not a terminal. It prints whole lines whenever
// the rollout's step, share or warning changes, and prints the statistics only at the end.
func LogChanges(printLines func(string)) func(api.Rollout) {
	var logged api.Rollout
	return func(r api.Rollout) {
		switch {
		case r.Progress == nil:
			printLines(showStats(r))
		case r.ID != logged.ID || r.Share != logged.Share || r.Progress.Step != logged.Progress.Step:
			printLines(paragraph(showStep(r)))
		}
		if r.Warning != logged.Warning {
			printLines(showWarning(r))
		}
		logged = r
	}
}

func showEnabled(policy *registry.Policy) string {
	var accepted []string
	for _, r := range policy.Rollouts {
		if r.State.Accepted() {
			accepted = append(accepted, r.Version)
		}
	}
	const format = "automatic rollouts are enabled for %s with a duration of %s\n"
	return fmt.Sprintf(format, policy.Service, policy.AutoRollout) +
		paragraph("accepted versions: "+cmp.Or(strings.Join(accepted, ", "), "none"))
}

// showStep describes a running rollout.
func showStep(r api.Rollout) string {
	return fmt.Sprintf("%s %s is receiving %g%% of traffic (%s rollout, step %d of 2)",
		r.Service, r.Version, r.Share, r.Progress.Duration, r.Progress.Step)
}

func showProgressBar(p *api.RolloutProgress) string {
	const width = 40
	filled := min(int(width*p.Elapsed/p.Duration), width)
	return fmt.Sprintf("[%s%s] %s\n", strings.Repeat("#", filled), strings.Repeat(".", width-filled), p.Elapsed)
}

// showStats returns a table of both sides, or "" if the rollout ended without statistics.
func showStats(r api.Rollout) string {
	canary, baseline := r.Reason.Canary, r.Reason.Baseline
	if r.Progress != nil {
		canary, baseline = r.Progress.Canary, r.Progress.Baseline
	} else if canary.Calls+baseline.Calls+canary.Crashes == 0 {
		return ""
	}
	row := func(name string, f registry.RolloutStats) []string {
		count := func(n uint64) string { return strconv.FormatUint(n, 10) }
		return []string{
			name, count(f.Calls), count(f.Failed), count(f.Stalled), count(f.ClientErrors),
			cli.ShowLatency(f.Median), cli.ShowLatency(f.P90), count(f.Crashes),
		}
	}
	header := []string{"VERSION", "CALLS", "FAILED", "STALLED", "4XX", "MEDIAN", "P90", "CRASHES"}
	return cli.Table(header, [][]string{row(fmt.Sprintf("%.30s", r.Version), canary), row("baseline", baseline)})
}

func showWarning(r api.Rollout) string {
	if r.Warning == "" {
		return ""
	}
	return paragraph("warning: " + r.Warning)
}

// Verdict describes a rollout that has ended. It gives the reason a line of its own.
func Verdict(r api.Rollout) string {
	verdict := cli.ShowRolloutState(r.State)
	if r.State == registry.RolloutSkipped {
		verdict = "accepted without a baseline comparison"
	}
	return paragraph(fmt.Sprintf("%s %s was %s:", r.Service, r.Version, verdict)) + "  " + paragraph(r.Message)
}

// wordOrCommand matches what [paragraph] keeps in one line. A command must work when it is pasted.
var wordOrCommand = regexp.MustCompile(`'muster .*'\S*|\S+`)

// paragraph escapes a text, and breaks it into lines between its words.
func paragraph(text string) string {
	var lines, line string
	for _, word := range wordOrCommand.FindAllString(escape.Line(text), -1) {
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
