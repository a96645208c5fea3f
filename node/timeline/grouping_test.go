package timeline

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/history"
)

func TestReleaseAfterARollingRestartIsAnotherEvent(t *testing.T) {
	wantTimeline(t, `
		00:00 change | p 1: 3 instances restarted
		00:09 change | p 1: p1 stopped
		00:10 release | p 2: p1 started
		1 release`,
		func(s *script) {
			for _, id := range []string{"p1", "p2", "p3"} {
				s.stop(id)
				s.start("1", id)
			}
			s.stop("p1")
			s.start("2", "p1")
		})
}

func TestInstanceThatWarmsUpCountsAsBack(t *testing.T) {
	wantTimeline(t, `
		00:00 crash | p 1: 2 instances crashed with SIGKILL, and came back
		00:05 unhealthy | p 1: p2 failed a health check (http), and recovered after 1 second
		2 crashes and 1 health failure`,
		func(s *script) {
			s.crash("p1")
			s.crash("p2")
			s.start("1", "p1")
			s.register("1", "p2")
			s.check("p2", registry.Unhealthy)
			s.check("p2", registry.Healthy)
		})
}

// The claims of each message are compared with the whole history, not only with the group's part.
func TestCountsAndDurationsOfGroupsAreTrue(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		records := randomHistory(t)
		all := newGrouper(records)
		for _, r := range records {
			all.add(r.(*history.Transition))
		}
		for _, g := range all.groups {
			for claim, want := range trueClaims(g, records) {
				if got := regexp.MustCompile(claim).FindString(g.message()); got != want {
					t.Fatalf("%q says %q, want %q", g.message(), got, want)
				}
			}
		}
	})
}

func randomHistory(t *rapid.T) (records []history.Record) {
	s := newScript()
	register := func(id string) { s.register(rapid.SampledFrom([]string{"1", "1", "2"}).Draw(t, "version"), id) }
	pass := func(id string) { s.check(id, registry.Healthy) }
	changes := []func(id string){
		pass, pass, s.stop, s.stop, s.crash, s.expire,
		func(id string) { s.check(id, registry.Unhealthy) },
		func(string) { s.wait(time.Minute) },
	}
	for range 60 {
		id := rapid.SampledFrom([]string{"p1", "p2", "p3"}).Draw(t, "id")
		if s.instances[id] == nil {
			register(id)
		} else {
			rapid.SampledFrom(changes).Draw(t, "change")(id)
		}
	}
	for _, r := range s.history.Since(0) {
		records = append(records, r)
	}
	return records
}

// trueClaims returns what the message of a group must say, by the pattern that finds the claim.
func trueClaims(g *group, records []history.Record) map[string]string {
	const instances, times, outcome = `\d+ instances`, `\d+ times in \d+ \w+`, `(\d+ )?came back|recovered after .*`
	const restarted = `restarted(,|$)`
	claims := map[string]string{instances: "", times: "", outcome: ""}
	ids := distinct(g.main, idOf)
	count := sumOf(g.main, occurrences)
	if len(ids) > 1 && !strings.Contains(g.message(), "machines") {
		claims[instances] = fmt.Sprint(len(ids), " instances")
	}
	if count > len(ids) {
		begin := slices.MinFunc(g.main, func(a, b *history.Transition) int { return beginOf(a).Compare(beginOf(b)) })
		period := timeOf(g.main[len(g.main)-1]).Sub(beginOf(begin))
		claims[times] = fmt.Sprintf("%d times in %s", count, formatDuration(period))
	}

	// soonAfter returns the transitions of the same instance that follow within maxGap.
	soonAfter := func(t *history.Transition) (later []*history.Transition) {
		for _, r := range records[slices.Index(records, history.Record(t))+1:] {
			if next := r.(*history.Transition); next.ID == t.ID && followsClosely(t, next) {
				later = append(later, next)
			}
		}
		return later
	}
	if g.action == stopped {
		for _, stop := range g.main {
			later := soonAfter(stop)
			isBack := len(later) > 0 && actionOf(later[0]) == started && later[0].Version == stop.Version
			if isBack != regexp.MustCompile(restarted).MatchString(g.message()) {
				claims[`$^`] = fmt.Sprintf("restarted for %s: %t", stop.ID, isBack)
			}
		}
		return claims
	}

	lastLoss := map[string]*history.Transition{}
	for _, t := range g.all {
		if g.action.isLoss() && actionOf(t).isLoss() {
			lastLoss[t.ID] = t
		}
	}
	var returns []*history.Transition
	for _, loss := range lastLoss {
		later := soonAfter(loss)
		n := slices.IndexFunc(later, func(t *history.Transition) bool { return t.To == history.ConditionHealthy })
		if n >= 0 && later[n].Version == loss.Version {
			returns = append(returns, later[n])
		}
	}
	switch {
	case len(returns) == 0:
	case len(returns) < len(ids):
		claims[outcome] = fmt.Sprint(len(returns), " came back")
	case count == 1:
		claims[outcome] = "recovered after " + formatDuration(timeOf(returns[0]).Sub(timeOf(g.main[0])))
	default:
		claims[outcome] = "came back"
	}
	return claims
}
