package doctor

import (
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/escape"
)

// maxNamedEvents limits how many events of each kind a report names.
const maxNamedEvents = 10

var namedKinds = []api.HistoryKind{api.KindIncident, api.KindFailover, api.KindCrash, api.KindRollback}

// checkLastDay names the incidents, failovers, crashes and rollbacks of the last 24 hours, the latest
// first.
func (s *survey) checkLastDay() (f findings) {
	if s.lastDayErr != nil {
		return skipUnread("the history", s.lastDayErr)
	}
	seen := map[api.HistoryKind]int{}
	hasMore := false
	for _, e := range s.lastDay.Events {
		if !slices.Contains(namedKinds, e.Kind) {
			continue
		}
		seen[e.Kind]++
		if seen[e.Kind] > maxNamedEvents {
			hasMore = true
			continue
		}
		f.add(Note, "", localTime(e.Time)+" "+escape.Line(e.Message), "")
	}
	if hasMore {
		f.add(Note, "", "earlier events omitted; totals for the last 24 hours: "+s.lastDay.Summary, "")
	}

	if begin := s.lastDay.CompleteSince; begin != nil {
		f.add(Note, "", "the history is incomplete before "+localTime(*begin), "")
	}
	return f.orOK("no incidents, crashes or rollbacks")
}

func localTime(t time.Time) string { return t.Local().Format("Mon 15:04:05") }
