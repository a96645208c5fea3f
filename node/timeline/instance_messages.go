package timeline

import (
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/prose"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/store/history"
)

// verbs has the actions whose wording needs no details; [verbOf] handles the others. Each phrase
// must fit both a singular and a plural subject.
var verbs = map[action]string{
	started:            "started",
	takenOver:          "restarted without deregistering",
	stopped:            "stopped",
	lostHeartbeats:     "stopped sending heartbeats",
	turnedHealthy:      "became healthy",
	turnedUnknown:      "changed status to unknown",
	removed:            "left the registry",
	enteredMaintenance: "entered maintenance",
	leftMaintenance:    "left maintenance",
	restored:           "reappeared when a backup was restored",
	removedByRestore:   "disappeared when a backup was restored",
}

// transitionMessage returns, for example, "payments 2.3: p2 failed a health check (http: status
// 503)".
func transitionMessage(t *history.Transition) string {
	text := subjectOf(t.Service, t.Version) + ": " + t.ID + " " + verbOf(t)
	return text + repetitions(occurrences(t), timeOf(t).Sub(beginOf(t))) + prose.InParentheses(details(t))
}

// message returns, for example, "payments 2.4 started on 3 machines", or "payments 2.3: p2 crashed
// with SIGKILL, and recovered after 3 seconds".
func (g *group) message() string {
	subject := subjectOf(g.service, g.version)
	ids := distinct(g.main, idOf)
	machines := len(distinct(g.main, addressOf))
	isOnePerMachine := machines > 1 && machines == len(ids)

	var text string
	switch {
	case g.action == started && isOnePerMachine:
		text = fmt.Sprintf("%s started on %s", subject, countOf(machines, "machine"))
	case len(ids) == 1:
		text = fmt.Sprintf("%s: %s %s", subject, ids[0], g.verb())
	default:
		text = fmt.Sprintf("%s: %s %s", subject, countOf(len(ids), "instance"), g.verb())
	}
	if count := sumOf(g.main, occurrences); count > len(ids) {
		text += repetitions(count, timeOf(g.main[len(g.main)-1]).Sub(g.begin()))
	}
	if slices.Contains([]action{turnedUnhealthy, turnedUnknown, removed, enteredMaintenance}, g.action) {
		text += prose.InParentheses(details(g.first())) // For the other actions, the verb says enough.
	}
	return joined(text, ", and ", g.outcome(len(ids)))
}

// verb says what the instances of the group did.
func (g *group) verb() string {
	if g.isRestart {
		return "restarted"
	}
	// A crash loop can mix failed starts with later exits. It is described as "at startup" only if
	// all of its exits were failed starts.
	for _, t := range g.main {
		if t.Cause.Code == history.CauseExited {
			return verbOf(t)
		}
	}
	return verbOf(g.first())
}

func repetitions(count int, period time.Duration) string {
	if count == 1 {
		return ""
	}
	return fmt.Sprintf(", %d times in %s", count, formatDuration(period))
}

func verbOf(t *history.Transition) string {
	switch a := actionOf(t); a {
	case exited:
		return exitVerb(t.Cause.Exit, "")
	case failedToStart:
		return exitVerb(t.Cause.Exit, " at startup")
	case turnedUnhealthy:
		return unhealthyVerb(t.Cause.Code)
	case updated, upgraded:
		return "changed " + describeChanges(t.Cause.Changes)
	default:
		return verbs[a]
	}
}

func exitVerb(exit *history.Exit, when string) string {
	switch {
	case exit.Signal != "":
		return fmt.Sprintf("crashed%s with %s", when, exit.Signal)
	case exit.Failed():
		return fmt.Sprintf("crashed%s with status %d", when, exit.Status)
	default:
		return fmt.Sprintf("exited%s with status 0", when)
	}
}

func unhealthyVerb(code history.CauseCode) string {
	switch code {
	case history.CauseCheckFailed, history.CauseLeaseExpired:
		return "failed a health check"
	case history.CauseCheckTimeout:
		return "stopped responding"
	case history.CauseHost:
		return "failed a host-level health check"
	default:
		return "became unhealthy"
	}
}

// details returns what a transition has recorded beyond its action, such as "http: connection
// refused".
func details(t *history.Transition) string {
	c := t.Cause
	switch {
	case c.Code == history.CauseLeaseExpired:
		return joined(c.Check, ": ", silence(c))
	case c.Code == history.CauseLeaseRevived:
		return "heartbeats resumed"
	case c.Code == history.CauseLeaseReaped && c.Check != "":
		return fmt.Sprintf("%s: the check has been unhealthy for more than %s", c.Check, c.Period)
	case c.Code == history.CauseLeaseReaped && c.Period == 0:
		return "lease expired, and another service has registered at its address and port"
	case c.Code == history.CauseLeaseReaped:
		return fmt.Sprintf("lease expired more than %s ago", c.Period)
	case c.Host != "":
		return joined("host "+c.Host, ": ", c.Text)
	default:
		return joined(c.Check, ": ", c.Text)
	}
}

func silence(c *history.Cause) string {
	text := fmt.Sprintf("no heartbeat for %s", c.Period)
	switch c.Since {
	case operation.SinceElection:
		return text + " after the leader was elected"
	case operation.SinceNodeLost:
		return text + " after the node that relayed heartbeats to the leader became unreachable"
	default:
		return text
	}
}

// outcome says whether lost instances came back within maxGap. A later return is a separate event.
func (g *group) outcome(instances int) string {
	if !g.action.isLoss() || g.action == stopped {
		return "" // The verb of a stop already says whether it was a restart.
	}
	back := len(g.recovered)
	last := actionOf(g.last())
	isStarting := instances == 1 && last.restartsChecks()
	hasEnded := last != g.action && (last == lostHeartbeats || last == stopped)
	switch {
	case back == 0 && isStarting:
		return "started again"
	case back == 0 && hasEnded:
		return verbs[last]
	case back == 0:
		return ""
	case back < instances:
		return fmt.Sprintf("%d came back", back)
	case sumOf(g.main, occurrences) == 1:
		return "recovered after " + formatDuration(g.recovered[g.first().ID].Sub(g.begin()))
	default:
		return "came back"
	}
}
