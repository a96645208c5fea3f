package fsm

import (
	"fmt"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

const (
	kindRolloutChange = 'A'
	kindDecideRollout = 'D'
)

// RolloutChange is an operator's decision about a version. Key and By have the same meaning as in a
// [Write].
type RolloutChange struct {
	Key     string
	By      codec.Client
	Service string
	Version string
	Action  api.RolloutAction
}

// Keys returns none, like [PolicyChange.Keys].
func (RolloutChange) Keys() []string { return nil }

// MinVersion implements [Command].
func (RolloutChange) MinVersion() int { return 1 }

// Idempotent reports whether the command has an idempotency key.
func (r RolloutChange) Idempotent() bool { return r.Key != "" }

// Validate implements [Command].
func (r RolloutChange) Validate() error {
	if !slices.Contains([]api.RolloutAction{api.RolloutAbort, api.RolloutPromote, api.RolloutRetry}, r.Action) {
		return &registry.InvalidError{Field: "action", Reason: "must be abort, promote or retry"}
	}
	if err := registry.ValidateVersion(r.Version); err != nil {
		return err
	}
	return PolicyChange{Key: r.Key, By: r.By, Policy: registry.Policy{Service: r.Service}}.Validate()
}

// Encode implements [Command].
func (r RolloutChange) Encode() []byte {
	return encodeCommand(kindRolloutChange, codec.Append(nil, r.fields))
}

func (r *RolloutChange) fields(c *codec.Coder) {
	codec.Sender(c, 1, "by", &r.By)
	codec.String(c, 2, "key", &r.Key)
	codec.String(c, 3, "service", &r.Service)
	codec.String(c, 4, "version", &r.Version)
	codec.String(c, 5, "action", &r.Action)
}

func decodeRolloutChange(b []byte) (Command, error) {
	var r RolloutChange
	err := codec.Decode(b, r.fields)
	return r, err
}

func (r RolloutChange) apply(t *txn) (Result, error) {
	content := RolloutChange{Service: r.Service, Version: r.Version, Action: r.Action}
	result, err := t.once(r.Key, content, func() error { return r.change(t.rolloutsOf(r.Service, r.By)) })
	result.Policy = t.registry.Policy(r.Service)
	return result, err
}

// change does nothing if the version already is in the state that the action leads to.
func (r RolloutChange) change(s serviceRollouts) error {
	record, err := FindRollout(r.Service, s.policy(), r.Version)
	if err != nil {
		return err
	}
	switch {
	case r.Action == api.RolloutAbort && record.State != registry.RolloutRolledBack:
		return s.abort(r.Version)
	case r.Action == api.RolloutPromote && !record.State.Accepted():
		s.end(r.Version, registry.RolloutPromoted, registry.RolloutReason{Code: registry.RolloutReasonManual})
	case r.Action == api.RolloutRetry && record.State != registry.RolloutRunning:
		return s.retry(r.Version)
	}
	return nil
}

// FindRollout returns the record of a version in a policy, or the latest one if the version is
// empty. The policy can be nil. The error matches [registry.ErrPolicyNotFound] if automatic
// rollouts are disabled, and otherwise [registry.ErrRolloutNotFound].
func FindRollout(service string, policy *registry.Policy, version string) (*registry.Rollout, error) {
	if policy.RolloutDuration() == 0 {
		const format = "%w: automatic rollouts are disabled for %s; enable them with '%s'"
		enable := escape.Command("muster rollout enable %s", service)
		return nil, fmt.Errorf(format, registry.ErrPolicyNotFound, service, enable)
	}
	record := policy.Rollouts.Latest()
	metadata := "'version'"
	if version != "" {
		record = policy.Rollouts.Find(version)
		metadata = "version=" + version
	}
	if record == nil { // A healthy instance would have started a rollout.
		const format = "%w: %s has no healthy instance with metadata %s"
		return nil, fmt.Errorf(format, registry.ErrRolloutNotFound, service, metadata)
	}
	return record, nil
}

// DecideRollout is a decision of the leader about a running rollout.
type DecideRollout struct {
	Service string

	// ID identifies the rollout, so that a late decision can't affect a later rollout of the
	// service.
	ID uint64

	// State is the verdict. [registry.RolloutRunning] only changes the cap, and an empty state
	// forgets the canary.
	State  registry.RolloutState
	Reason registry.RolloutReason // why the rollout ends
	Capped bool                   // whether a rollout that goes on has [FirstStepCap], or no cap
}

// Keys returns none, like [PolicyChange.Keys].
func (DecideRollout) Keys() []string { return nil }

// MinVersion implements [Command].
func (d DecideRollout) MinVersion() int {
	newReasons := []registry.RolloutReasonCode{
		registry.RolloutReasonNoIdentity, registry.RolloutReasonNoCalls, registry.RolloutReasonStopped,
	}
	if d.Capped || slices.Contains(newReasons, d.Reason.Code) {
		return 2
	}
	return 1
}

// Idempotent returns false: after an unknown outcome, the leader looks at the state again.
func (DecideRollout) Idempotent() bool { return false }

// Validate implements [Command].
func (d DecideRollout) Validate() error {
	switch {
	case d.State == "" && d.Reason.Code == registry.RolloutReasonStopped:
	case !slices.Contains(registry.RolloutStates(), d.State):
		return &registry.InvalidError{Field: "state", Reason: "unknown rollout state"}
	case d.State == registry.RolloutRunning:
		return nil
	}
	return d.Reason.Validate()
}

// Encode implements [Command].
func (d DecideRollout) Encode() []byte {
	return encodeCommand(kindDecideRollout, codec.Append(nil, d.fields))
}

func (d *DecideRollout) fields(c *codec.Coder) {
	codec.String(c, 1, "service", &d.Service)
	codec.Number(c, 2, "id", &d.ID)
	codec.String(c, 3, "state", &d.State)
	codec.RolloutReason(c, 4, "reason", &d.Reason)
	codec.Bool(c, 5, "capped", &d.Capped)
}

func decodeDecideRollout(b []byte) (Command, error) {
	var d DecideRollout
	err := codec.Decode(b, d.fields)
	return d, err
}

func (d DecideRollout) apply(t *txn) (Result, error) {
	s := t.rolloutsOf(d.Service, codec.Client{})
	switch canary := s.rollouts().Running(); {
	case canary == nil || canary.ID != d.ID:
		return Result{}, fmt.Errorf("%w: this rollout of %q has already ended",
			registry.ErrPreconditionFailed, d.Service)
	case d.State == registry.RolloutRunning && d.Capped:
		s.setCap(FirstStepCap)
	case d.State == registry.RolloutRunning:
		s.setCap(0)
	case d.State == "":
		s.forget(canary.Version, d.Reason)
	default:
		s.end(canary.Version, d.State, d.Reason)
	}
	return Result{}, nil
}
