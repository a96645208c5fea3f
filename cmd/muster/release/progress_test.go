package release

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

func running() api.Rollout {
	r := api.Rollout{Service: "payments", Plan: []float64{50, 90}}
	r.RolloutSummary = api.RolloutSummary{Version: strings.Repeat("f", 40), State: registry.RolloutRunning, Share: 50}
	r.RolloutDetails = registry.RolloutDetails{ID: 7, Step: 1}
	return r
}

func TestLogHasShortLinesForChangesOnly(t *testing.T) {
	var log strings.Builder
	show := LogChanges(func(lines string) { log.WriteString(lines) })
	r := running()
	r.Warning = strings.Repeat("a long warning \x1b ", 20)
	for _, r.WaitingFor = range []string{"", "200 calls (1 so far)", "", "200 calls (25 so far)", "an instance"} {
		r.Canary.Calls++
		show(r)
	}
	r.Step++
	show(r)

	for text, want := range map[string]int{"waiting for": 3, "warning:": 1, "started at": 1, "\x1b": 0} {
		if got := strings.Count(log.String(), text); got != want {
			t.Errorf("got %q %d times, want %d, in:\n%s", text, got, want, &log)
		}
	}
	for line := range strings.Lines(log.String() + showFigures(r)) {
		if len(line) > 100 {
			t.Errorf("the line is too long: %s", line)
		}
	}
}

func TestVerdictIsNeverThatOfTheNextRollout(t *testing.T) {
	next := running()
	next.State = registry.RolloutPromoted
	next.RolloutDetails = registry.RolloutDetails{ID: 9, PreviousID: 7, PreviousState: registry.RolloutRolledBack}
	if r, err := verdictBefore(next, running()); err != nil || r.State != registry.RolloutRolledBack {
		t.Errorf("got %s and the error %v, want a rollback", r.State, err)
	}
	next.PreviousID = 8
	if r, err := verdictBefore(next, running()); err == nil {
		t.Errorf("got %s, want an error", r.State)
	}
}
