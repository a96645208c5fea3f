package diagnosis

import (
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// crashLoopGap is the longest time between two crashes of a crash loop, as in the history.
const crashLoopGap = 6 * time.Minute

// crashLoops has the recent crashes of each process.
type crashLoops map[crashingProcess]crashLoop

// crashingProcess identifies a crash loop.
type crashingProcess struct {
	service, id, version string
	exit                 registry.Exit // zero if it is unknown
}

type crashLoop struct {
	crashes int
	seen    time.Time // when the latest crash was read
}

// count adds an event to the crash loops of its instances. It reports whether one of them
// has reached its 1st, 2nd, 10th or 100th crash, and so on. A supervisor restarts a broken
// application every few seconds, and a message for each crash would bury all others.
func (loops crashLoops) count(e api.HistoryEvent) (isNews bool) {
	// The history counts the crashes of a loop only if a supervisor such as 'muster run' reports
	// the exits. Other crashes show up one at a time as new processes, and are counted here.
	recorded := map[crashingProcess]int{}
	for _, t := range e.Transitions {
		process := crashingProcess{service: t.Service, id: t.Instance.ID, version: t.Instance.Version}
		switch exit := t.Instance.Exit; {
		case exit != nil:
			process.exit = exit.Exit
			recorded[process] = max(recorded[process], exit.Count)
		case t.Instance.NewProcess:
			recorded[process] = 1
		}
	}
	if len(recorded) == 0 {
		return true // The crashes are among the omitted transitions, so their loops are unknown.
	}
	for process, count := range recorded {
		before := loops[process].crashes
		after := max(before+1, count)
		loops[process] = crashLoop{crashes: after, seen: time.Now()}
		if after >= nextReportedCrash(before) {
			isNews = true
		}
	}
	return isNews
}

// nextReportedCrash returns the first of 1, 2, 10, 100, 1000 and so on that exceeds a number of
// crashes.
func nextReportedCrash(crashes int) int {
	if crashes < 2 {
		return crashes + 1
	}
	next := 10
	for next <= crashes {
		next *= 10
	}
	return next
}
