package condition

import (
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/prose"
	"github.com/musterhq/muster/node/calls"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
)

const (
	// lossPeriod is how long a service stays down after it has lost its last instance.
	lossPeriod = 24 * time.Hour

	// A process that has crashed minLoopCrashes times in a row degrades its service for loopPeriod
	// after each crash. The service would otherwise be called working whenever the process is up.
	minLoopCrashes = 3
	loopPeriod     = time.Minute

	// MaxStateAge is how old the state may be. An older one could hide an outage.
	MaxStateAge = 5 * time.Second

	// A service whose instances are healthy is down if at least minDownRatio of its calls fail, and
	// these are at least minDownFailures. A few failures of a quiet service only degrade it.
	minDownRatio    = 0.9
	minDownFailures = 5
)

// Evidence is what a node knows about the services.
type Evidence struct {
	State *catalog.State
	Age   time.Duration // of the state

	Losses         map[string]history.Loss // for which [Matters] is true
	LatestFailover func(service string) *history.Failover

	// Reports must include the services of [WithoutHeartbeats].
	Reports        calls.Failures
	ReportInterval time.Duration
	Window         time.Duration // that the reports cover

	// Counted has the services whose calls fail according to the counters of the incidents. They
	// stand in for reports that were dropped, or lost with a node.
	Counted           map[string]calls.Counts
	IsCountedComplete bool

	IsNewCluster bool // this process has run since the cluster was formed, so it has lost no reports
}

// Matters reports whether a loss can affect the condition of its service.
func Matters(l history.Loss) bool {
	isRecentRestore := l.IsRestore() && isWithin(l, lossPeriod)
	return isOpen(l) || isCrashLoop(l) || isRecentRestore
}

func isOpen(l history.Loss) bool { return !l.IsSettled && !l.IsRestore() && isWithin(l, lossPeriod) }

// isUnverified reports whether a restore has brought back leases that could not have expired yet.
// Heartbeats leave no trace in the state, so only time shows that their processes run.
func isUnverified(l history.Loss, r *roster) bool {
	const slack = 3 * time.Second
	return l.IsRestore() && r.longestTTL > 0 && isWithin(l, fsm.RestoreGrace+r.longestTTL+slack)
}

func isCrashLoop(l history.Loss) bool {
	return isWithin(l, loopPeriod) && l.Cause.Exit != nil && l.Cause.Exit.Count >= minLoopCrashes
}

func isWithin(l history.Loss, period time.Duration) bool {
	return l.Transition != nil && time.Since(time.Unix(0, l.Time)) < period
}

// service is the evidence about one service, and the decision.
type service struct {
	api.ServiceCondition
	registered *catalog.Service // nil without instances
	roster     *roster
	loss       history.Loss  // zero if there is none
	reported   *calls.Called // nil if nothing has failed
	counts     calls.Counts  // of the reports, or else of the counters

	isOnlyCounted bool // its calls fail according to the counters, but not according to the reports
	hasFailedOver bool

	victims  []string // the services that blame this one
	isTraced bool     // see [service.blame]
}

// decide leaves the condition empty for a service that has gone on purpose, or has never existed.
func (e *Evidence) decide(name string, registered *catalog.Service, seesActivity bool) *service {
	s := &service{registered: registered, roster: rosterOf(registered)}
	s.Service = name
	s.Instances = s.roster.instances
	s.Receiving = s.roster.receiving
	s.Idle = s.roster.idle
	s.Split = s.roster.split
	if seesActivity {
		s.loss = e.Losses[name]
		s.reported = e.Reports.Services[name]
		s.hasFailedOver = !s.roster.copiedSince.IsZero() && isFailover(e.LatestFailover(name))
		s.addCalls(e.Counted[name], e.Window-e.skew())
	}

	if s.Receiving == 0 {
		s.decideWithoutReceivers()
	} else {
		s.decideWithReceivers()
	}
	if s.Condition != "" {
		s.Message = s.describe()
		e.doubt(s, seesActivity)
	}
	return s
}

func (s *service) set(c api.Condition, cause api.Cause, since time.Time) {
	s.Condition = c
	s.Cause = cause
	s.Since = since.UTC()
}

func (s *service) callsFail() bool { return s.FailedRatio > 0 }

func (s *service) decideWithoutReceivers() {
	r := s.roster
	isServing := r.onlyLacksHeartbeats() && s.counts.Calls > 0 && !api.IsFailing(s.counts.FailedRatio())
	switch {
	case r.instances > 0 && r.maintenance.count == r.instances:
		s.set(api.ConditionMaintenance, api.CauseMaintenance, r.maintenance.last)
	case r.lacksMTLS:
		s.set(api.ConditionDown, api.CauseNoIdentity, time.Time{})
	case isServing:
		s.set(api.ConditionDegraded, api.CauseNoHeartbeats, r.lost.last)
	case r.lost.count > 0:
		s.set(api.ConditionDown, api.CauseUnhealthy, r.lost.last)
	case isOpen(s.loss): // A process in a crash loop may be starting again.
		s.set(api.ConditionDown, causeOfLoss(s.loss), time.Unix(0, s.loss.Began()))
	case s.callsFail() && r.instances == 0:
		s.set(api.ConditionDown, api.CauseNotRegistered, time.Time{})
	case s.callsFail():
		s.set(api.ConditionDown, api.CauseCallsFailing, time.Time{})
	case r.instances > 0:
		s.set(api.ConditionUnknown, api.CauseStarting, r.starting.first)
	}
}

func causeOfLoss(l history.Loss) api.Cause {
	switch l.Cause.Code {
	case history.CauseExited:
		return api.CauseCrashed
	case history.CauseStartFailed:
		return api.CauseStartFailed
	default:
		return api.CauseRemoved
	}
}

func (s *service) decideWithReceivers() {
	r := s.roster
	switch {
	case s.FailedRatio >= minDownRatio && s.counts.Failed >= minDownFailures:
		s.set(api.ConditionDown, api.CauseCallsFailing, time.Time{})
	case r.onlyRejected:
		s.set(api.ConditionDegraded, api.CauseRejectedVersion, time.Time{})
	case s.callsFail():
		s.set(api.ConditionDegraded, api.CauseCallsFailing, time.Time{})
	case s.FailingVersion != "":
		s.set(api.ConditionDegraded, api.CauseVersionFailing, time.Time{})
	case slices.ContainsFunc(s.FailedTries, isFailing):
		s.set(api.ConditionDegraded, api.CauseInstanceFailing, time.Time{})
	case isCrashLoop(s.loss):
		s.set(api.ConditionDegraded, api.CauseCrashLoop, time.Unix(0, s.loss.Began()))
	case s.hasFailedOver:
		s.set(api.ConditionDegraded, api.CauseFailover, r.copiedSince)
	case r.lost.count > 0:
		s.set(api.ConditionDegraded, api.CauseUnhealthy, r.lost.first)
	case isUnverified(s.loss, r):
		s.set(api.ConditionUnknown, api.CauseRestored, time.Unix(0, s.loss.Time))
	default:
		s.Condition = api.ConditionWorking
	}
}

func isFailing(i api.InstanceFailures) bool { return i.Failing }

// isFailover tells a failover from a service that runs only at another site. Without a record,
// nothing shows that the service has never run here.
func isFailover(latest *history.Failover) bool { return latest == nil || !latest.RemoteOnly }

// doubt withdraws a decision whose evidence is incomplete. Missing reports can't undo a failure that
// is known, whereas an old state can be wrong in both directions.
func (e *Evidence) doubt(s *service, seesActivity bool) {
	switch why := e.whyReportsAreMissing(seesActivity); {
	case e.Age > MaxStateAge:
		s.Message = "this node has lost contact with the leader; last known condition: " +
			string(s.Condition) + prose.InParentheses(s.Message)
		s.set(api.ConditionUnknown, api.CauseStaleState, time.Time{})
	case s.Condition == api.ConditionWorking && why != "":
		s.Message = joinProblems("call reports are missing, because "+why, s.Message)
		s.set(api.ConditionUnknown, api.CauseMissingReports, time.Time{})
	}
}

// whyReportsAreMissing returns "" if all failures would be known.
func (e *Evidence) whyReportsAreMissing(seesActivity bool) string {
	switch {
	case !seesActivity:
		return "the token has no read permission for this service"
	case len(e.Reports.SilentNodes) > 0:
		return prose.List(e.Reports.SilentNodes) + " did not respond"
	case e.Reports.HasDropped && !e.IsCountedComplete:
		return "a node had no room for them"
	case !e.IsNewCluster && e.Reports.Uptime < e.ReportInterval+reportDelay:
		return "all nodes have just restarted"
	default:
		return ""
	}
}

// isPlain reports whether [Evidence.decide] would find a service working, with nothing to add. It is
// much faster.
func (e *Evidence) isPlain(s *catalog.Service, seesActivity bool) bool {
	r := rosterOf(s)
	isSound := r.receiving == r.instances && len(r.problems)+len(r.split) == 0
	hasFailures := e.Reports.Services[s.Name()] != nil || e.Counted[s.Name()].Failed > 0
	isCertain := e.Age <= MaxStateAge && e.whyReportsAreMissing(seesActivity) == ""
	_, hasLoss := e.Losses[s.Name()]
	hasTrouble := hasFailures || hasLoss
	return isSound && isCertain && !hasTrouble
}

func (s *service) receivers() (ids []string) {
	if s.Receiving == 0 {
		return nil
	}
	for i := range s.registered.Instances() {
		if s.roster.receives(i) {
			ids = append(ids, i.ID)
		}
	}
	return ids
}
