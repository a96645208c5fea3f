package story

import (
	"fmt"
	"strings"

	"github.com/musterhq/muster/store/history"
)

// verbs have one form for one instance and for several.
var verbs = map[action]string{
	started:            "started",
	takenOver:          "started again without having deregistered",
	stopped:            "stopped",
	finished:           "exited with status 0",
	lostHeartbeats:     "stopped sending heartbeats",
	turnedHealthy:      "turned healthy",
	turnedUnknown:      "had no known status",
	removed:            "left the registry",
	enteredMaintenance: "went into maintenance",
	leftMaintenance:    "left maintenance",
	restored:           "came from a restored backup",
	removedByRestore:   "left the registry with the restore of a backup",
}

// instanceSentence returns, for example, "payments 2.4 started on 3 machines", or "payments 2.3: p2
// crashed with SIGKILL, and was back after 3 seconds".
func (g *group) instanceSentence() string {
	ids := distinct(g.main, idOf)
	machines := len(distinct(g.main, addressOf))
	isRepeated := len(g.main) > len(ids)
	isOnePerMachine := machines > 1 && machines == len(ids)

	var text string
	switch {
	case g.action == started && isOnePerMachine:
		text = fmt.Sprintf("%s started on %s", g.subject(), countOf(machines, "machine"))
	case len(ids) == 1:
		text = fmt.Sprintf("%s: %s %s", g.subject(), ids[0], g.verb())
	default:
		text = fmt.Sprintf("%s: %s %s", g.subject(), countOf(len(ids), "instance"), g.verb())
	}
	if isRepeated {
		period := timeOf(g.main[len(g.main)-1]).Sub(timeOf(g.first()))
		text += fmt.Sprintf(", %d times in %s", len(g.main), durationWords(period))
	}
	if reason := g.reason(); reason != "" {
		text += " (" + reason + ")"
	}
	return joined(text, ", and ", g.outcome(len(ids)))
}

// isRestart reports whether all instances of the group were stopped and are back.
func (g *group) isRestart() bool { return g.action == stopped && g.returned == len(g.main) }

func (g *group) verb() string {
	cause := g.first().Cause
	switch {
	case g.isRestart():
		return "restarted"
	case g.action == crashed:
		return "crashed with " + strings.TrimPrefix(cause.Evidence, "killed by ")
	case g.action == turnedUnhealthy:
		return unhealthyVerb(cause.Rule)
	case g.action == updated, g.action == upgraded:
		return "changed " + describeChanges(cause.Changes)
	default:
		return verbs[g.action]
	}
}

func unhealthyVerb(rule history.Rule) string {
	switch rule {
	case history.RuleCheckFailed, history.RuleLeaseExpired:
		return "failed a health check"
	case history.RuleCheckTimeout:
		return "stopped responding"
	case history.RuleHost:
		return "failed a check of the host"
	default:
		return "turned unhealthy"
	}
}

// reason returns the evidence if it adds something to the verb.
func (g *group) reason() string {
	switch g.action {
	case turnedUnhealthy, turnedUnknown, removed, enteredMaintenance:
		return g.evidence
	default:
		return ""
	}
}

// outcome says whether lost instances came back within maxGap. A later return is an event of its own.
func (g *group) outcome(instances int) string {
	if !g.action.isLoss() || g.isRestart() {
		return ""
	}
	latest := map[string]history.Condition{}
	for _, t := range g.all {
		latest[t.ID] = t.To
	}
	back := 0
	for _, condition := range latest {
		if condition == history.ConditionHealthy {
			back++
		}
	}

	wasConfirmedByLease := g.action == turnedUnhealthy && g.last().Cause.IsLostHeartbeat()
	isStarting := instances == 1 && actionOf(g.last()) == started
	switch {
	case back == 0 && isStarting:
		return "started again"
	case back == 0 && wasConfirmedByLease:
		return verbs[lostHeartbeats]
	case back == 0:
		return ""
	case back < instances:
		return fmt.Sprintf("%d came back", back)
	case len(g.main) == 1:
		return "was back after " + durationWords(g.duration())
	default:
		return "came back"
	}
}
