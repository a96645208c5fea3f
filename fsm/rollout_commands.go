package fsm

import (
	"fmt"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/operation"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/codec"
)

const (
	kindStartRollout  = 'S'
	kindAbortRollout  = 'A'
	kindDecideRollout = 'D'
)

// StartRollout begins the rollout of a version. It changes nothing if that rollout is active, or if
// it has promoted the version and there is nothing new to replace. Key and By have the same meaning
// as in a [Write].
type StartRollout struct {
	Key      string
	By       codec.Client
	Service  string
	Version  string
	Settings registry.RolloutSettings // with the defaults
}

// Keys returns none, like [PolicyChange.Keys].
func (StartRollout) Keys() []string { return nil }

// MinVersion implements [Command].
func (StartRollout) MinVersion() int { return 1 }

// Idempotent reports whether the command has an idempotency key.
func (s StartRollout) Idempotent() bool { return s.Key != "" }

// Validate implements [Command].
func (s StartRollout) Validate() error {
	if s.Version == "" {
		return &registry.InvalidError{Field: "version", Reason: "must not be empty"}
	}
	if err := registry.ValidateVersion(s.Version); err != nil {
		return err
	}
	if err := s.Settings.Validate(); err != nil {
		return err
	}
	return validateRolloutRequest(s.Key, s.By, s.Service)
}

// validateRolloutRequest checks the fields that the command has in common with a [PolicyChange].
func validateRolloutRequest(key string, by codec.Client, service string) error {
	return PolicyChange{Key: key, By: by, Policy: registry.Policy{Service: service}}.Validate()
}

// Encode implements [Command].
func (s StartRollout) Encode() []byte {
	return encodeCommand(kindStartRollout, codec.Append(nil, s.fields))
}

func (s *StartRollout) fields(c *codec.Coder) {
	codec.Sender(c, 1, "by", &s.By)
	codec.String(c, 2, "key", &s.Key)
	codec.String(c, 3, "service", &s.Service)
	codec.String(c, 4, "version", &s.Version)
	codec.RolloutSettings(c, 5, "settings", &s.Settings)
}

func decodeStartRollout(b []byte) (Command, error) {
	var s StartRollout
	err := codec.Decode(b, s.fields)
	return s, err
}

func (s StartRollout) apply(t *txn) (Result, error) {
	content := StartRollout{Service: s.Service, Version: s.Version, Settings: s.Settings}
	result, err := t.once(s.Key, content, func() error {
		return t.changeRollout(s.Service, s.By, func(e *rolloutEdit) error { return e.start(s) })
	})
	result.Policy = t.registry.Policy(s.Service)
	return result, err
}

// AbortRollout rolls the latest rollout of a service back, even after its promotion.
// Key and By have the same meaning as in a [Write].
type AbortRollout struct {
	Key     string
	By      codec.Client
	Service string
	ID      uint64 // that the rollout must have; 0 for any
}

// Keys returns none, like [PolicyChange.Keys].
func (AbortRollout) Keys() []string { return nil }

// MinVersion implements [Command].
func (AbortRollout) MinVersion() int { return 1 }

// Idempotent reports whether the command has an idempotency key.
func (a AbortRollout) Idempotent() bool { return a.Key != "" }

// Validate implements [Command].
func (a AbortRollout) Validate() error { return validateRolloutRequest(a.Key, a.By, a.Service) }

// Encode implements [Command].
func (a AbortRollout) Encode() []byte {
	return encodeCommand(kindAbortRollout, codec.Append(nil, a.fields))
}

func (a *AbortRollout) fields(c *codec.Coder) {
	codec.Sender(c, 1, "by", &a.By)
	codec.String(c, 2, "key", &a.Key)
	codec.String(c, 3, "service", &a.Service)
	codec.Number(c, 4, "id", &a.ID)
}

func decodeAbortRollout(b []byte) (Command, error) {
	var a AbortRollout
	err := codec.Decode(b, a.fields)
	return a, err
}

func (a AbortRollout) apply(t *txn) (Result, error) {
	content := AbortRollout{Service: a.Service, ID: a.ID}
	result, err := t.once(a.Key, content, func() error {
		return t.changeRollout(a.Service, a.By, func(e *rolloutEdit) error { return e.abort(a) })
	})
	result.Policy = t.registry.Policy(a.Service)
	return result, err
}

// RolloutAction is what the leader does with an active rollout. The numbers are stored in the log.
type RolloutAction uint8

// The actions.
const (
	Wait               RolloutAction = iota // changes nothing, so the leader does not propose it
	Proceed                                 // begins the next step, or promotes the version after the last one
	RollBack                                // gives the version 0
	GiveUp                                  // ends the rollout as undecided, and gives the version 0
	GiveUpAndKeepShare                      // ends the rollout as undecided

	numRolloutActions
)

// DecideRollout is a decision of the leader about an active rollout.
type DecideRollout struct {
	Service string

	// PolicyIndex is the modify index of the policy that the leader has seen. So a decision takes
	// effect at most once, and never after an abort or a decision of a later leader.
	PolicyIndex uint64

	Action       RolloutAction
	Reason       registry.RolloutReason // stored only if the rollout ends
	Canary, Rest registry.RolloutFigures
}

// Keys returns none, like [PolicyChange.Keys].
func (DecideRollout) Keys() []string { return nil }

// MinVersion implements [Command].
func (DecideRollout) MinVersion() int { return 1 }

// Idempotent returns false: after an unknown outcome, the leader looks at the state again.
func (DecideRollout) Idempotent() bool { return false }

// Validate implements [Command].
func (d DecideRollout) Validate() error { return d.Reason.Validate() }

// Encode implements [Command].
func (d DecideRollout) Encode() []byte {
	return encodeCommand(kindDecideRollout, codec.Append(nil, d.fields))
}

func (d *DecideRollout) fields(c *codec.Coder) {
	codec.String(c, 1, "service", &d.Service)
	codec.Number(c, 2, "policy_index", &d.PolicyIndex)
	codec.Enum(c, 3, "action", &d.Action, numRolloutActions)
	codec.RolloutReason(c, 4, "reason", &d.Reason)
	codec.RolloutFigures(c, 5, "canary", &d.Canary)
	codec.RolloutFigures(c, 6, "rest", &d.Rest)
}

func decodeDecideRollout(b []byte) (Command, error) {
	var d DecideRollout
	err := codec.Decode(b, d.fields)
	return d, err
}

func (d DecideRollout) apply(t *txn) (Result, error) {
	policy := t.registry.Policy(d.Service)
	if !policy.LatestRollout().Active() || policy.ModifyIndex != d.PolicyIndex {
		return Result{}, fmt.Errorf("%w: the policy of %q has changed", registry.ErrPreconditionFailed, d.Service)
	}
	err := t.changeRollout(d.Service, codec.Client{}, func(e *rolloutEdit) error { return e.decide(d) })
	return Result{Policy: t.registry.Policy(d.Service)}, err
}

// changeRollout edits a copy of a service's rollout, and stores it unless there is an error.
func (t *txn) changeRollout(service string, by codec.Client, change func(*rolloutEdit) error) error {
	old := t.registry.Policy(service)
	edit := &rolloutEdit{
		service:  service,
		at:       t.revision(),
		versions: t.registry.Versions(service),
		manual:   old.ManualSplit(),
		rollout:  old.LatestRollout().Clone(),
	}
	if err := change(edit); err != nil {
		return err
	}
	next := edit.policy(old)
	if next == old {
		return nil
	}
	if err := t.registry.SetPolicy(t.entry.index, service, next); err != nil {
		return err
	}
	store.Set(&t.state, t.machine.history.RecordRollout(t.state.History(), t.origin(by), old, next))
	return nil
}

// forgetIfStopped is called after an instance has changed. It removes the share of 0 from a
// replaced version that no longer runs. That happens in the same log entry, so an instance of that
// version which starts a moment later never finds the old share.
func (t *txn) forgetIfStopped(c operation.Change) {
	if c.Old == nil {
		return
	}
	service := c.Old.Service
	version := c.Old.Version()
	stillRuns := c.New != nil && !c.New.Expired
	if stillRuns && c.New.Version() == version {
		return
	}
	isReplaced := t.registry.Policy(service).LatestRollout().IsReplaced(version)
	if !isReplaced || t.registry.Runs(service, version) {
		return
	}
	// Only a new policy can be refused.
	_ = t.changeRollout(service, codec.Client{}, func(e *rolloutEdit) error {
		e.rollout.Forget(version)
		return nil
	})
}
