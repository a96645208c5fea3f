package release

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

func running() api.Rollout {
	return api.Rollout{
		Service: "payments",
		Version: strings.Repeat("f", 40), State: registry.RolloutRunning, Share: 5,
		ID:       7,
		Progress: &api.RolloutProgress{Step: 1, Duration: registry.Duration(registry.DefaultRolloutDuration)},
	}
}

func TestLogHasShortLinesForChangesOnly(t *testing.T) {
	var log strings.Builder
	show := LogChanges(func(lines string) { log.WriteString(lines) })
	for calls, step := range []int{1, 1, 1, 2, 2} {
		r := running()
		r.Warning = strings.Repeat("a long warning \x1b ", 20)
		r.Progress.Step = step
		r.Progress.Canary.Calls = uint64(calls)
		show(r)
	}
	ended := running()
	ended.State, ended.Progress = registry.RolloutPromoted, nil
	ended.Reason.Canary.Calls = 1234
	show(ended)

	for text, want := range map[string]int{"step 1": 1, "step 2": 1, "warning:": 1, "CALLS": 1, "1234": 1, "\x1b": 0} {
		if got := strings.Count(log.String(), text); got != want {
			t.Errorf("got %q %d times, want %d, in:\n%s", text, got, want, &log)
		}
	}
	for line := range strings.Lines(log.String()) {
		if len(line) > 100 {
			t.Errorf("the line is too long: %s", line)
		}
	}
}

// The last reading can end after the duration.
func TestClockStopsAtTheEndOfItsBar(t *testing.T) {
	p := running().Progress
	for elapsed, want := range map[registry.Duration]int{0: 0, p.Duration / 4: 10, 2 * p.Duration: 40} {
		p.Elapsed = elapsed
		if clock := showProgressBar(p); strings.Count(clock, "#") != want {
			t.Errorf("got %q, want %d marks", clock, want)
		}
	}
}
