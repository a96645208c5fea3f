package timeline

import (
	"maps"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/musterhq/muster/store/history"
)

// countOf returns "1 crash" or "1,200 crashes".
func countOf(n int, noun string) string { return english.Plural(n, noun, "") }

// formatDuration rounds a duration to one unit. It says at least "1 second".
func formatDuration(d time.Duration) string {
	const day = 24 * time.Hour
	in := func(unit time.Duration, name string) string { return countOf(max(int(d.Round(unit)/unit), 1), name) }
	switch {
	case d < 100*time.Second:
		return in(time.Second, "second")
	case d < 3*time.Hour:
		return in(time.Minute, "minute")
	case d < 3*day:
		return in(time.Hour, "hour")
	default:
		return in(day, "day")
	}
}

// joined puts a separator between two texts, unless one of them is empty.
func joined(first, separator, second string) string {
	if first == "" || second == "" {
		return first + second
	}
	return first + separator + second
}

// distinct returns the different values of a field, sorted.
func distinct(transitions []*history.Transition, field func(*history.Transition) string) []string {
	values := map[string]bool{}
	for _, t := range transitions {
		values[field(t)] = true
	}
	return slices.Sorted(maps.Keys(values))
}

func serviceOf(t *history.Transition) string { return t.Service }
func idOf(t *history.Transition) string      { return t.ID }
func addressOf(t *history.Transition) string { return t.Address }

func sumOf(transitions []*history.Transition, count func(*history.Transition) int) (sum int) {
	for _, t := range transitions {
		sum += count(t)
	}
	return sum
}

func asRecords[R history.Record](list []R) []history.Record {
	records := make([]history.Record, len(list))
	for n, r := range list {
		records[n] = r
	}
	return records
}

func timeOf(r history.Record) time.Time { return time.Unix(0, r.Head().Time) }

// beginOf differs from [timeOf] only for a crash loop.
func beginOf(t *history.Transition) time.Time { return time.Unix(0, t.Began()) }

func earlier(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}
