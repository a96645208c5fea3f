package fsm

import (
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/internal/registry/eligible"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/codec"
)

// FirstStepCap is the maximum percentage of traffic that a canary receives during the first step of
// its rollout.
const FirstStepCap = 5

// A service remembers its last keptRollouts versions, and older ones while they have a running
// instance. Callers get the list with the policy, so maxRollouts bounds it whatever is running.
const (
	keptRollouts = 32
	maxRollouts  = 128
)

// updateRollouts applies a change of an instance to the rollouts of its service. This happens in
// the log entry that changes the instance, so no caller sees a new version without the cap on its
// share.
func (t *txn) updateRollouts(c operation.Change, by codec.Client) {
	s := t.rolloutsOf(c.Instance().Service, by)
	if s.policy().RolloutDuration() == 0 || sitecopy.Site(c.Instance().ID) != "" {
		return
	}
	servesBaseline := func(i *registry.Instance) bool {
		if i == nil || !i.Discoverable() {
			return false
		}
		return s.rollouts().InBaseline(i.Version()) && eligible.VersionProblem(t.countingPolicy(s.name), i) == nil
	}
	if servesBaseline(c.Old) && !servesBaseline(c.New) {
		// The baseline is shrinking, usually because a deploy tool replaces it without waiting for
		// the verdict. Keeping the canary's cap would overload the remaining baseline instances.
		// The leader restores the cap if the canary seems broken.
		s.setCap(0)
	}
	if c.New != nil && c.New.Discoverable() && isNew(s.rollouts(), c.New.Version()) {
		s.start(strings.Clone(c.New.Version()), s.reasonToSkip())
	}
}

// countingPolicy returns the policy by which the instances of a service are counted; see
// [catalog.Versions]. Command version 1 counts them regardless of the policy.
func (t *txn) countingPolicy(service string) *registry.Policy {
	if !t.follows(2) {
		return nil
	}
	return t.registry.Policy(service)
}

func (t *txn) versions(service string) catalog.Versions {
	return t.registry.Versions(service, t.countingPolicy(service))
}

// acceptRunning adds to the rollouts of a service whose automatic rollouts are being enabled. The
// versions that already run and have no record are accepted without a comparison.
func acceptRunning(rollouts registry.Rollouts, running []string, at registry.Revision) registry.Rollouts {
	for _, version := range running {
		if isNew(rollouts, version) && len(rollouts) < maxRollouts {
			r := newRollout(strings.Clone(version), at)
			why := registry.RolloutReason{Code: registry.RolloutReasonAlreadyRunning}
			setVerdict(&r, registry.RolloutSkipped, why, at)
			rollouts = append(rollouts, r)
		}
	}
	return rollouts
}

func isNew(rollouts registry.Rollouts, version string) bool {
	return rollouts.Find(version) == nil && registry.ValidateVersion(version) == nil
}

func newRollout(version string, at registry.Revision) registry.Rollout {
	return registry.Rollout{
		Version:   version,
		State:     registry.RolloutRunning,
		Cap:       FirstStepCap,
		ID:        at.Index,
		StartedAt: at.Time,
		Since:     at.Time,
	}
}

func setVerdict(r *registry.Rollout, state registry.RolloutState, why registry.RolloutReason, at registry.Revision) {
	r.State = state
	r.Cap = 0
	r.Reason = why
	r.Since = at.Time
}

// serviceRollouts changes the rollouts of one service in a transaction, on behalf of a client.
type serviceRollouts struct {
	txn  *txn
	name string
	by   codec.Client
}

func (t *txn) rolloutsOf(service string, by codec.Client) serviceRollouts {
	return serviceRollouts{txn: t, name: service, by: by}
}

func (s serviceRollouts) policy() *registry.Policy    { return s.txn.registry.Policy(s.name) }
func (s serviceRollouts) rollouts() registry.Rollouts { return s.policy().RolloutRecords() }
func (s serviceRollouts) versions() catalog.Versions  { return s.txn.versions(s.name) }

// start begins the rollout of a new version that has a healthy instance. It accepts the version at
// once if there is a reason to skip the rollout.
func (s serviceRollouts) start(version string, skip registry.RolloutReasonCode) {
	versions := s.versions()
	if canary := s.rollouts().Running(); canary != nil {
		s.supersede(canary, version, versions)
	}

	at := s.txn.revision()
	r := newRollout(version, at)
	if skip == "" && versions.Baseline(s.rollouts()).Running == 0 && !s.isRestoring() {
		skip = registry.RolloutReasonNoBaseline
	}
	if skip != "" {
		setVerdict(&r, registry.RolloutSkipped, registry.RolloutReason{Code: skip}, at)
	}
	s.save(append(withRoomForOneMore(s.rollouts(), versions), r))
	s.record(r)
}

// isRestoring reports whether a restore is in its grace period. The registry then has the instances
// of the backup, and those that really run are still registering again.
func (s serviceRollouts) isRestoring() bool {
	return s.txn.state.Restore().LastResult().Recent && s.txn.follows(2)
}

// reasonToSkip returns a reason if a version that appears now has probably been serving since
// before a restore. That can't be the case if the service has kept records from before the restore,
// because the version would be among them.
func (s serviceRollouts) reasonToSkip() registry.RolloutReasonCode {
	restoredAt := s.txn.state.Restore().LastResult().Index
	predatesRestore := func(r registry.Rollout) bool { return r.ID < restoredAt }
	if s.isRestoring() && !slices.ContainsFunc(s.rollouts(), predatesRestore) {
		return registry.RolloutReasonAlreadyRunning
	}
	return ""
}

// supersede ends the running rollout because a newer version has appeared. The canary is rejected,
// unless it already carries most of the load, which would then overload the baseline.
func (s serviceRollouts) supersede(canary *registry.Rollout, newVersion string, versions catalog.Versions) {
	isCapped := versions.CanaryShare(s.rollouts()) <= canary.Cap
	outnumbersBaseline := versions[canary.Version].Healthy > versions.Baseline(s.rollouts()).Running
	state := registry.RolloutRolledBack
	if !isCapped && outnumbersBaseline {
		state = registry.RolloutSkipped
	}
	reason := registry.RolloutReason{Code: registry.RolloutReasonSuperseded, SupersededBy: newVersion}
	s.end(canary.Version, state, reason)
}

// withRoomForOneMore returns a copy of the rollouts to which one can be appended without exceeding
// keptRollouts and maxRollouts.
func withRoomForOneMore(rollouts registry.Rollouts, versions catalog.Versions) (kept registry.Rollouts) {
	for n, r := range rollouts {
		isRecent := len(rollouts)-n < keptRollouts
		if isRecent || versions[r.Version].Running > 0 {
			kept = append(kept, r)
		}
	}
	return kept[max(len(kept)+1-maxRollouts, 0):]
}

// setCap limits the share of the canary, if there is one. A percentage of 0 removes the limit.
func (s serviceRollouts) setCap(percent float64) {
	if canary := s.rollouts().Running(); canary != nil && canary.Cap != percent {
		next := slices.Clone(s.rollouts())
		next.Running().Cap = percent
		s.save(next)
	}
}

// end stores a verdict on a version that has a record.
func (s serviceRollouts) end(version string, state registry.RolloutState, why registry.RolloutReason) {
	next := slices.Clone(s.rollouts())
	r := next.Find(version)
	setVerdict(r, state, why, s.txn.revision())
	s.save(next)
	s.record(*r)
}

// abort rejects a version, unless its calls would have nowhere to go.
func (s serviceRollouts) abort(version string) error {
	others := s.versions()
	isServing := others[version].Healthy > 0
	delete(others, version)
	if isServing && others.Baseline(s.rollouts()).Healthy == 0 {
		return fmt.Errorf("%w: cannot abort %s %s: no other accepted version has a healthy instance "+
			"to take over its traffic; first deploy an accepted version, or deploy another one and promote it",
			fault.ErrConflict, s.name, version)
	}
	if isServing && s.rollouts().InBaseline(version) {
		s.setCap(0) // The baseline shrinks; see [txn.updateRollouts].
	}
	s.end(version, registry.RolloutRolledBack, registry.RolloutReason{Code: registry.RolloutReasonAborted})
	return nil
}

// retry makes a rejected version new again.
func (s serviceRollouts) retry(version string) error {
	startsNow := s.versions()[version].Healthy > 0
	switch canary := s.rollouts().Running(); {
	case !s.rollouts().IsRejected(version):
		return fmt.Errorf("%w: %s %s has been accepted; only rejected versions can be retried",
			fault.ErrConflict, s.name, version)
	case startsNow && canary != nil:
		return fmt.Errorf("%w: cannot retry version %s during the ongoing rollout of %s %s; "+
			"wait for that rollout to finish, or abort it first",
			fault.ErrConflict, version, s.name, canary.Version)
	}
	s.forget(version, registry.RolloutReason{})
	return nil
}

// forget deletes the record of a version. Its rollout starts again as soon as it has a healthy
// instance, which can be now.
func (s serviceRollouts) forget(version string, why registry.RolloutReason) {
	startsNow := s.versions()[version].Healthy > 0
	isForgotten := func(r registry.Rollout) bool { return r.Version == version }
	s.save(slices.DeleteFunc(slices.Clone(s.rollouts()), isForgotten))
	s.record(registry.Rollout{Version: version, Reason: why}) // The history records an empty state as a retry.
	if startsNow {
		s.start(version, "")
	}
}

// checkDisable returns an error if disabling the automatic rollouts, which forgets all verdicts,
// would give traffic to a rejected version.
func (s serviceRollouts) checkDisable() error {
	for _, version := range s.versions().Running() {
		if s.rollouts().IsRejected(version) {
			return fmt.Errorf("%w: cannot disable automatic rollouts for %s while the rejected version %s is running; "+
				"stop its instances, or accept it with '%s'",
				fault.ErrConflict, s.name, version, escape.Command("muster rollout promote %s %s", s.name, version))
		}
	}
	return nil
}

// save replaces the rollouts in the policy, which must exist.
func (s serviceRollouts) save(rollouts registry.Rollouts) {
	next := *s.policy()
	next.Rollouts = rollouts
	next.ModifyIndex = s.txn.entry.index
	_ = s.txn.registry.SetPolicy(next.ModifyIndex, next.Service, &next) // Only a new policy can be refused.
}

// record adds the new state of a version to the history.
func (s serviceRollouts) record(r registry.Rollout) {
	t := s.txn
	store.Set(&t.state, t.machine.history.RecordRollout(t.state.History(), t.origin(s.by), s.name, r))
}
