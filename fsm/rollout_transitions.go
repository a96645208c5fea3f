package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// These limits bound the record of a rollout.
const (
	// maxRunningVersions is how many versions of a service may run at a start and at a promotion.
	maxRunningVersions = 32

	// maxRejected is how many rejected versions a new rollout takes over, unless more of them run.
	maxRejected = 7
)

// rolloutEdit takes the rollout of a service from one state to the next.
type rolloutEdit struct {
	service  string
	at       registry.Revision
	versions catalog.Versions

	// The two sources of the split. They never list the same version.
	manual  registry.Split
	rollout *registry.Rollout // nil if the service has had none
}

func (e *rolloutEdit) split() registry.Split {
	split := registry.Split{}
	maps.Copy(split, e.manual)
	maps.Copy(split, e.rollout.Shares())
	return split
}

// policy returns the policy with the edit, or old if nothing has changed. old can be nil.
func (e *rolloutEdit) policy(old *registry.Policy) *registry.Policy {
	if reflect.DeepEqual(old.LatestRollout(), e.rollout) {
		return old
	}
	next := cmp.Or(old, &registry.Policy{Service: e.service}).Clone()
	next.Split = e.split()
	next.Rollout = e.rollout
	e.at.Stamp(old, next)
	return next
}

// othersWithShare returns the running versions, except one, whose share is above 0.
func (e *rolloutEdit) othersWithShare(version string) []string {
	split := e.split()
	return slices.DeleteFunc(e.versions.Running(), func(v string) bool { return v == version || split.Share(v) == 0 })
}

// rest returns the running versions that the split does not list.
func (e *rolloutEdit) rest() []string {
	return slices.DeleteFunc(e.versions.Running(), e.split().Lists)
}

func (e *rolloutEdit) start(s StartRollout) error {
	if e.rollout.Active() {
		if e.rollout.Version == s.Version {
			return nil
		}
		return fmt.Errorf("%w: the rollout of %s %s has not ended; wait for it with 'muster rollout %[2]s', "+
			"or take it back with 'muster rollout %[2]s --abort'", fault.ErrConflict, e.service, e.rollout.Version)
	}

	isHealthy := e.isHealthy(s.Version)
	if isHealthy && e.isStillPromoted(s.Version) {
		return nil // A pipeline that runs twice must not lose the way back.
	}
	if err := e.checkVersions(); err != nil {
		return fmt.Errorf("%w: %s", registry.ErrInvalid, err.Error())
	}
	others := e.othersWithShare(s.Version)
	isServing := isHealthy && e.split().Share(s.Version) > 0

	e.rollout = e.newRollout(s)
	delete(e.manual, s.Version)
	if len(others) == 1 && e.manual.Lists(others[0]) {
		e.makeOnlyRest(others[0])
	}
	if !isServing && !slices.ContainsFunc(others, e.isHealthy) {
		e.makeFallbackRest()
	}
	if err := e.checkRest(others); err != nil {
		return err
	}

	switch {
	case isServing && len(others) == 0:
		e.promote(registry.RolloutReason{Code: registry.VerdictOnlyVersion})
	case isHealthy:
		e.proceed(registry.RolloutReason{})
	}
	return nil
}

func (e *rolloutEdit) isHealthy(version string) bool { return e.versions[version].Healthy > 0 }

// isStillPromoted reports whether the latest rollout has promoted a version, and no other one has
// joined it since.
func (e *rolloutEdit) isStillPromoted(version string) bool {
	if e.rollout == nil || e.rollout.State != registry.RolloutPromoted {
		return false
	}
	hasShare := e.split().Share(version) > 0
	isOnlyRest := slices.Equal(e.rest(), []string{version})
	return e.rollout.Version == version && hasShare && isOnlyRest
}

// checkVersions returns an error unless the record can list all running versions.
func (e *rolloutEdit) checkVersions() error {
	running := e.versions.Running()
	if len(running) > maxRunningVersions {
		return fmt.Errorf("%d versions of %s run, and a rollout allows %d; stop old ones first",
			len(running), e.service, maxRunningVersions)
	}
	for _, version := range running {
		if registry.ValidateVersion(version) != nil {
			return fmt.Errorf("the running version %+.32q is too long or unprintable for a split", version)
		}
	}
	return nil
}

// newRollout returns a waiting rollout that keeps the versions at 0 which earlier ones have left.
func (e *rolloutEdit) newRollout(s StartRollout) *registry.Rollout {
	r := &registry.Rollout{Version: s.Version, State: registry.RolloutWaiting, Since: e.at.Time}
	r.ID = e.at.Index
	r.RolloutSettings = s.Settings
	r.StartedAt = e.at.Time
	if previous := e.rollout; previous != nil {
		previous.Forget(s.Version)
		r.PreviousID = previous.ID
		r.PreviousState = previous.State
		r.ReplacedEarlier = slices.Concat(previous.ReplacedEarlier, previous.Replaced)
		r.Rejected = e.trimRejected(previous.Rejected)
	}
	return r
}

// trimRejected drops the oldest versions that do not run, until maxRejected are left.
func (e *rolloutEdit) trimRejected(rejected []string) (kept []string) {
	excess := len(rejected) - maxRejected
	for _, version := range rejected {
		if excess > 0 && e.versions[version].Running == 0 {
			excess--
			continue
		}
		kept = append(kept, version)
	}
	return kept
}

// makeOnlyRest removes the manual share of the only other version that gets calls, as after
// 'muster split SERVICE 2.3=100'. The versions for which that share has left nothing stay at 0.
func (e *rolloutEdit) makeOnlyRest(version string) {
	e.rollout.ReplacedEarlier = append(e.rollout.ReplacedEarlier, e.rest()...)
	delete(e.manual, version)
}

// makeFallbackRest is for a service whose calls go to replaced versions, because their successor
// has died. If they stayed at 0, the first step would give the canary all calls, with nothing to
// compare it with.
func (e *rolloutEdit) makeFallbackRest() {
	e.rollout.ReplacedEarlier = slices.DeleteFunc(e.rollout.ReplacedEarlier, e.isHealthy)
}

// checkRest returns an error if the manual shares leave the rollout no calls to move.
func (e *rolloutEdit) checkRest(othersWithShare []string) error {
	const minRest = 1 // percent; less can't be divided into steps
	allHaveManualShares := len(othersWithShare) > 0 && len(e.rest()) == 0
	if allHaveManualShares || e.manual.Rest() < minRest {
		return fmt.Errorf("%w: a rollout replaces the versions without a share of their own, and the split %s "+
			"leaves none; remove shares with 'muster split %s --clear'", registry.ErrInvalid, e.manual, e.service)
	}
	return nil
}

func (e *rolloutEdit) decide(d DecideRollout) error {
	e.rollout.Canary = d.Canary
	e.rollout.Rest = d.Rest
	switch d.Action {
	case Proceed:
		if !e.isHealthy(e.rollout.Version) {
			return fmt.Errorf("%w: the version has no healthy instance any more", registry.ErrPreconditionFailed)
		}
		e.proceed(d.Reason)
	case RollBack:
		e.reject(registry.RolloutRolledBack, d.Reason)
	case GiveUp:
		e.reject(registry.RolloutUndecided, d.Reason)
	case GiveUpAndKeepShare:
		e.end(registry.RolloutUndecided, d.Reason)
	}
	return nil
}

// proceed begins the next step of a healthy version, or promotes it after the last one.
func (e *rolloutEdit) proceed(reasonToPromote registry.RolloutReason) {
	r := e.rollout
	plan := r.Plan()
	isFirstDeploy := r.State == registry.RolloutWaiting && len(e.versions) == 1
	switch {
	case isFirstDeploy:
		e.promote(registry.RolloutReason{Code: registry.VerdictFirstVersion})
	case r.Step == len(plan):
		e.promote(reasonToPromote)
	default:
		// Manual shares stay, so the last step divides only what they leave.
		lastShare := percentOf(plan[len(plan)-1], e.manual.Rest())
		r.Share = min(plan[r.Step], lastShare)
		r.Step++
		r.State = registry.RolloutRunning
		r.Since = e.at.Time
	}
}

// percentOf returns a part of a share, rounded down to a valid share.
func percentOf(percent, share float64) float64 {
	hundredths := math.Floor(percent * share)
	return hundredths / 100
}

func (e *rolloutEdit) promote(reason registry.RolloutReason) {
	if e.checkVersions() != nil {
		e.reject(registry.RolloutUndecided, registry.RolloutReason{Code: registry.VerdictTooManyVersions})
		return
	}
	e.rollout.Replaced = e.rest()
	e.rollout.Share = e.manual.Rest()
	e.end(registry.RolloutPromoted, reason)
}

// reject gives the version 0, and returns the calls to the versions that it may have replaced.
func (e *rolloutEdit) reject(state registry.RolloutState, reason registry.RolloutReason) {
	r := e.rollout
	delete(e.manual, r.Version)
	r.Share = 0
	r.Replaced = nil
	r.Rejected = append(r.Rejected, r.Version)
	e.end(state, reason)
}

func (e *rolloutEdit) end(state registry.RolloutState, reason registry.RolloutReason) {
	e.rollout.State = state
	e.rollout.Reason = reason
	e.rollout.Since = e.at.Time
}

func (e *rolloutEdit) abort(a AbortRollout) error {
	r := e.rollout
	switch {
	case r == nil:
		return fmt.Errorf("%w: service %q has had none", registry.ErrRolloutNotFound, e.service)
	case a.ID != 0 && a.ID != r.ID:
		return fmt.Errorf("%w: a newer rollout of %s has begun, of version %s", fault.ErrConflict, e.service, r.Version)
	case r.IsRejected(r.Version):
		return nil // It has gone back already.
	case r.State != registry.RolloutPromoted && !r.IsCanary(r.Version):
		return fmt.Errorf("%w: the rollout of %s %s has ended, and its share was changed by hand since; "+
			"run 'muster split %[2]s %[3]s=0'", fault.ErrConflict, e.service, r.Version)
	case r.State == registry.RolloutPromoted && !e.hasWayBack():
		return fmt.Errorf("%w: the rollout of %s %s has ended, and no version that it has replaced still runs; "+
			"start the old version first", fault.ErrConflict, e.service, r.Version)
	}
	e.reject(registry.RolloutRolledBack, registry.RolloutReason{Code: registry.VerdictAborted})
	return nil
}

// hasWayBack reports whether another version can take the calls of the promoted one. An old
// version that was stopped and started again is a part of the rest.
func (e *rolloutEdit) hasWayBack() bool {
	r := e.rollout
	isAlternative := func(version string) bool { return version != r.Version && e.isHealthy(version) }
	runsBesideAnother := e.versions[r.Version].Running > 0 && slices.ContainsFunc(e.rest(), isAlternative)
	return len(r.Replaced) > 0 || runsBesideAnother
}
