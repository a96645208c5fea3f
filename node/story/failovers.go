package story

import (
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry/sitecopy"
	"github.com/musterhq/muster/store/history"
)

// servedRemotely is a time in which a service has had healthy copies from other sites.
type servedRemotely struct {
	transitions []*history.Transition // of the copies

	isFailover   bool // The service has had instances here before. Otherwise it runs only elsewhere.
	beganEarlier bool // than the history reaches
	hasEnded     bool
}

// failoverEvents returns the times that overlap the period, in which services were served from other
// sites.
func failoverEvents(source Source) (events []event) {
	for _, s := range remoteTimes(source) {
		first := s.transitions[0]
		e := event{
			kind:        api.KindChange,
			service:     first.Service,
			begin:       timeOf(first),
			end:         timeOf(first).Add(s.duration()),
			ongoing:     !s.hasEnded,
			count:       1,
			transitions: s.transitions,
			sentence:    s.sentence,
		}
		if s.isFailover {
			e.kind = api.KindFailover
		}
		endsBefore := s.hasEnded && e.end.Before(source.Since)
		beginsAfter := !source.Until.IsZero() && e.begin.After(source.Until)
		if !endsBefore && !beginsAfter {
			events = append(events, e)
		}
	}
	return events
}

// remoteTimes follows the number of healthy copies of each service through the whole history.
func remoteTimes(source Source) (times []*servedRemotely) {
	copies := copiesAtBeginning(source)
	hadOwnInstance := map[string]bool{}
	open := map[string]*servedRemotely{}
	for _, t := range source.WholeHistory {
		if siteOf(t) == "" {
			if t.From == history.ConditionHealthy || t.To == history.ConditionHealthy {
				hadOwnInstance[t.Service] = true
			}
			continue
		}
		change := changeOfHealthy(t)
		if change == 0 {
			continue
		}

		s := open[t.Service]
		if s == nil {
			s = &servedRemotely{isFailover: hadOwnInstance[t.Service], beganEarlier: copies[t.Service] > 0}
			open[t.Service] = s
			times = append(times, s)
		}
		s.transitions = append(s.transitions, t)
		copies[t.Service] += change
		if copies[t.Service] <= 0 {
			s.hasEnded = true
			delete(open, t.Service)
		}
	}
	return times
}

// copiesAtBeginning counts back from the present, because the history may have lost its oldest
// transitions. It returns the number of healthy copies by service.
func copiesAtBeginning(source Source) map[string]int {
	copies := map[string]int{}
	for _, t := range source.WholeHistory {
		if siteOf(t) == "" {
			continue
		}
		if _, isKnown := copies[t.Service]; !isKnown {
			copies[t.Service] = source.HealthyCopies(t.Service)
		}
		copies[t.Service] -= changeOfHealthy(t)
	}
	return copies
}

// changeOfHealthy returns what a transition adds to the number of healthy instances: 1, 0 or -1.
func changeOfHealthy(t *history.Transition) int {
	switch {
	case t.From == t.To:
		return 0
	case t.To == history.ConditionHealthy:
		return 1
	case t.From == history.ConditionHealthy:
		return -1
	default:
		return 0
	}
}

// isWriteOfSiteSync reports whether a sync has registered or deregistered a copy from another site.
// Nothing has started or stopped then, so only the failover is told.
func isWriteOfSiteSync(t *history.Transition) bool {
	isWrite := t.Cause.Rule == history.RuleRegistered || t.Cause.Rule == history.RuleDeregistered
	return isWrite && siteOf(t) != ""
}

func siteOf(t *history.Transition) string { return sitecopy.Site(t.ID) }

// duration is never negative, although the clocks of leaders differ.
func (s *servedRemotely) duration() time.Duration {
	last := s.transitions[len(s.transitions)-1]
	return max(timeOf(last).Sub(timeOf(s.transitions[0])), 0)
}

// sentence returns, for example, "payments failed over, and was served from west for 3 minutes".
func (s *servedRemotely) sentence() string {
	text := s.transitions[0].Service
	if s.isFailover && !s.beganEarlier {
		text += " failed over, and"
	}
	sites := wordList(distinct(s.transitions, siteOf))
	if s.hasEnded {
		text += " was served from " + sites + " for " + durationWords(s.duration())
	} else {
		text += " is still served from " + sites
	}
	if s.beganEarlier {
		text += "; that began earlier than the history shows"
	}
	return text
}

// withoutSiteSyncs returns the transitions that are told as groups.
func withoutSiteSyncs(transitions []*history.Transition) []*history.Transition {
	return slices.DeleteFunc(slices.Clone(transitions), isWriteOfSiteSync)
}
