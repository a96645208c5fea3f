package timeline

import (
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/history"
)

// maxGap is the longest time between two transitions that belong together.
const maxGap = 2 * time.Minute

// group has the transitions of one event, such as the start of a version on several machines.
//
// Its main transitions all have the same key. The others are their follow-ups, such as the first
// passed check after a start; see [instanceState.hasFollowUp].
type group struct {
	groupKey
	position int // among all groups

	main []*history.Transition // those with the action of the group
	all  []*history.Transition // the main ones and their follow-ups, oldest first

	// recovered has the time at which each instance was healthy again, if that was within maxGap of
	// its last loss in the group. The transition that says so may belong to another group. It is nil
	// unless the action is a loss.
	recovered map[string]time.Time
}

// groupKey is what the main transitions of a group have in common, besides their changed fields.
type groupKey struct {
	service, version string
	action           action
	client           string // its name in a secure cluster
	isRestart        bool   // the instance has stopped, and its next transition is a start

	cause             history.CauseCode
	check, text, host string
	exit              registry.Exit
}

func keyOf(t *history.Transition) groupKey {
	c := t.Cause
	key := groupKey{
		service: t.Service,
		version: t.Version,
		action:  actionOf(t),
		cause:   c.Code,
		check:   c.Check,
		text:    c.Text,
		host:    c.Host,
	}
	if t.By != nil {
		key.client = t.By.Name
	}
	if c.Exit != nil {
		// A server that opens its port before it loads the application is registered in some runs
		// of a crash loop, and not in others.
		key.action = exited
		key.cause = history.CauseExited
		key.exit = c.Exit.Exit
	}
	return key
}

func (g *group) first() *history.Transition { return g.all[0] }
func (g *group) last() *history.Transition  { return g.all[len(g.all)-1] }

// begin is earlier than the first transition if the group has a crash loop.
func (g *group) begin() time.Time {
	begin := timeOf(g.first())
	for _, t := range g.main {
		if t.Cause.Exit != nil {
			begin = earlier(begin, beginOf(t))
		}
	}
	return begin
}

// duration is never negative, although the clocks of leaders differ.
func (g *group) duration() time.Duration { return max(timeOf(g.last()).Sub(g.begin()), 0) }

// grouper sorts transitions into groups. They must be added from the oldest to the newest.
type grouper struct {
	groups    []*group // in the order of their first transitions
	latest    map[groupKey]*group
	instances map[api.InstanceName]instanceState
	firstOpen map[string]int // by service, the position of the first group that may still grow
	restarts  map[*history.Transition]bool
	losses    map[api.InstanceName][]instanceState // since each instance was last healthy
}

// instanceState is the latest transition of an instance, and its group.
type instanceState struct {
	transition *history.Transition
	group      *group
}

// newGrouper returns a grouper for some of these records, which are sorted oldest first.
func newGrouper(records []history.Record) *grouper {
	return &grouper{
		latest:    map[groupKey]*group{},
		instances: map[api.InstanceName]instanceState{},
		firstOpen: map[string]int{},
		restarts:  findRestarts(records),
		losses:    map[api.InstanceName][]instanceState{},
	}
}

// findRestarts returns the stops after which the same version has started again within maxGap. They
// are grouped apart from final stops, so that a restart and the release after it are two events.
func findRestarts(records []history.Record) map[*history.Transition]bool {
	restarts := map[*history.Transition]bool{}
	stops := map[api.InstanceName]*history.Transition{}
	for _, r := range records {
		t, isTransition := r.(*history.Transition)
		if !isTransition {
			continue
		}
		name := api.InstanceName{Service: t.Service, ID: t.ID}
		if stop := (instanceState{transition: stops[name]}); stop.hasFollowUp(t) {
			restarts[stop.transition] = true
		}
		delete(stops, name)
		if actionOf(t) == stopped {
			stops[name] = t
		}
	}
	return restarts
}

// closeGroups keeps later transitions of a service out of its present groups. Nothing is grouped
// across a verdict or a new policy, because the order of these events matters.
func (gr *grouper) closeGroups(service string) { gr.firstOpen[service] = len(gr.groups) }

func (gr *grouper) add(t *history.Transition) {
	name := api.InstanceName{Service: t.Service, ID: t.ID}
	previous := gr.instances[name]
	g := previous.group
	isMain := !previous.hasFollowUp(t)
	if isMain {
		g = gr.groupFor(t, previous)
		g.main = append(g.main, t)
	}
	g.all = append(g.all, t)

	// A failed start says nothing about the instance that another process has registered with its
	// ID.
	isOtherProcess := t.Cause.Code == history.CauseStartFailed && t.To != history.ConditionAbsent
	if !isOtherProcess {
		gr.instances[name] = instanceState{transition: t, group: g}
		gr.trackRecovery(name)
	}
}

// trackRecovery credits the return of an instance to the group of its loss. Other events can lie
// between the two, such as a failed check while the new process warms up.
func (gr *grouper) trackRecovery(name api.InstanceName) {
	latest := gr.instances[name]
	t := latest.transition
	if actionOf(t).isLoss() {
		delete(latest.group.recovered, t.ID)
		gr.losses[name] = append(gr.losses[name], latest)
	}
	if t.To != history.ConditionHealthy {
		return
	}
	for _, loss := range gr.losses[name] {
		if loss.transition.Version == t.Version && followsClosely(loss.transition, t) {
			loss.group.recovered[t.ID] = timeOf(t)
		}
	}
	delete(gr.losses, name)
}

// groupFor returns the group in which a transition is a main one. It may be a new group.
func (gr *grouper) groupFor(t *history.Transition, previous instanceState) *group {
	firstOpen := gr.firstOpen[t.Service]
	if previous.group != nil {
		// Joining an older group would reorder the events of the instance, and a failed instance
		// could then seem to have recovered.
		firstOpen = max(firstOpen, previous.group.position)
	}
	key := keyOf(t)
	key.isRestart = gr.restarts[t]
	g := gr.latest[key]
	if g == nil || g.position < firstOpen || !g.continuesWith(t) {
		g = &group{groupKey: key, position: len(gr.groups)}
		if key.action.isLoss() {
			g.recovered = map[string]time.Time{}
		}
		gr.groups = append(gr.groups, g)
		gr.latest[key] = g
	}
	return g
}

func (g *group) continuesWith(t *history.Transition) bool {
	return followsClosely(g.last(), t) && slices.Equal(g.first().Cause.Changes, t.Cause.Changes)
}

// followsClosely reports whether a transition, or its crash loop, is at most maxGap from an earlier
// one.
func followsClosely(before, after *history.Transition) bool {
	around := Period{Since: timeOf(before).Add(-maxGap), Until: timeOf(before).Add(maxGap)}
	return around.overlaps(beginOf(after), timeOf(after))
}

// hasFollowUp reports whether t is a follow-up to the instance's latest transition, and so belongs
// to the same event. Follow-ups are the first passed check after a start, a quick return after a
// loss, and the lease expiry or the stop after a failed check.
func (s instanceState) hasFollowUp(t *history.Transition) bool {
	if s.transition == nil {
		return false
	}
	if s.transition.Version != t.Version || !followsClosely(s.transition, t) || t.Cause.NewVersion {
		return false
	}
	before := actionOf(s.transition)
	switch actionOf(t) {
	case turnedHealthy:
		return before.restartsChecks() || before.isLoss()
	case started, takenOver:
		return before.isLoss()
	case lostHeartbeats:
		return before == turnedUnhealthy
	case stopped:
		// A supervisor restarts an instance whose first check fails again and again.
		return before == turnedUnhealthy && s.transition.From == history.ConditionUnknown
	default:
		return false
	}
}

func (g *group) event() event {
	kind, count := kindOf(g.main, g.all)
	return event{
		kind:    kind,
		service: g.service,
		version: g.version,
		begin:   g.begin(),
		end:     g.begin().Add(g.duration()),
		count:   count,
		records: asRecords(g.all),
		message: g.message,
	}
}

// kindOf classifies the transitions of an event, and counts the crashes or failures among them.
func kindOf(main, all []*history.Transition) (kind api.HistoryKind, count int) {
	if count := sumOf(all, crashes); count > 0 {
		return api.KindCrash, count
	}
	if a := actionOf(main[0]); a == lostHeartbeats || a == turnedUnhealthy {
		return api.KindUnhealthy, len(main)
	}
	if slices.ContainsFunc(main, func(t *history.Transition) bool { return t.Cause.NewVersion }) {
		return api.KindRelease, 1
	}
	return api.KindChange, 0
}
