package fsm

import (
	"fmt"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/codec"
)

const kindPolicyChange = 'P'

// PolicyChange sets or deletes the policy of a service.
// Key and By have the same meaning as in a [Write].
type PolicyChange struct {
	Key    string
	By     codec.Client
	Policy registry.Policy // normalized; only the service for a deletion
	Delete bool
	If     operation.Precondition

	// DeleteAccess makes a deletion remove the access rules too, unless they are enforced.
	DeleteAccess bool
}

// Keys returns none: a change gets a log entry of its own, so that its index identifies it.
func (PolicyChange) Keys() []string { return nil }

// MinVersion implements [Command].
func (PolicyChange) MinVersion() int { return 1 }

// Idempotent reports whether the change has an idempotency key.
func (p PolicyChange) Idempotent() bool { return p.Key != "" }

// Validate implements [Command].
func (p PolicyChange) Validate() error {
	if err := p.Policy.Validate(); err != nil {
		return err
	}
	if err := validateKey(p.Key); err != nil {
		return err
	}
	return p.By.Validate()
}

// Encode implements [Command].
func (p PolicyChange) Encode() []byte {
	return encodeCommand(kindPolicyChange, codec.Append(nil, p.fields))
}

func (p *PolicyChange) fields(c *codec.Coder) {
	codec.Sender(c, 1, "by", &p.By)
	codec.String(c, 2, "key", &p.Key)
	codec.Policy(c, 3, "policy", &p.Policy)
	codec.Bool(c, 4, "delete", &p.Delete)
	codec.Number(c, 5, "if_match", &p.If.Match)
	codec.Bool(c, 6, "if_absent", &p.If.Absent)
	codec.Bool(c, 7, "delete_access", &p.DeleteAccess)
}

func decodePolicyChange(b []byte) (Command, error) {
	var p PolicyChange
	err := codec.Decode(b, p.fields)
	return p, err
}

func (p PolicyChange) apply(t *txn) (Result, error) {
	content := PolicyChange{Policy: p.Policy, Delete: p.Delete, If: p.If}
	old := t.registry.Policy(p.Policy.Service)
	next := p.next(t, old, t.revision())
	isRepetition := t.machine.records[p.Key] != nil
	result, err := t.once(p.Key, content, func() error { return p.replace(t, old, next) })
	result.Policy = next
	if isRepetition {
		// The original result is not stored, so rebuild it with the index of the original write.
		result.Policy = p.next(t, old, registry.Revision{Index: result.Index})
	}
	return result, err
}

// next returns the policy after the change, or nil.
func (p PolicyChange) next(t *txn, old *registry.Policy, at registry.Revision) *registry.Policy {
	next := p.Policy.Normalize()
	if p.Delete {
		// A deletion leaves a policy behind if it must keep the access rules or automatic rollouts.
		// Without the rollouts, rejected versions would receive traffic again.
		rules := old.AccessRules()
		keepsAccessRules := rules.Enforced() || (rules != nil && !p.DeleteAccess)
		if !keepsAccessRules && old.RolloutDuration() == 0 {
			return nil
		}
		if !keepsAccessRules {
			next.Access = &registry.Access{} // Nil would keep the old rules.
		}
	}
	stored := at.SetPolicy(old, next)
	if stored.RolloutDuration() > 0 && old.RolloutDuration() == 0 {
		stored.Rollouts = acceptRunning(nil, t.versions(next.Service).Running(), at)
	}
	return stored
}

// CheckPrecondition compares p.If with the current policy, which may be nil. The error is a
// [registry.ErrPreconditionFailed].
func (p PolicyChange) CheckPrecondition(old *registry.Policy) error {
	service := p.Policy.Service
	if old == nil {
		if p.If.Match != 0 {
			return fmt.Errorf("%w: service %q has no policy", registry.ErrPreconditionFailed, service)
		}
		return nil
	}

	hasOtherIndex := p.If.Match != 0 && p.If.Match != old.ModifyIndex
	if p.If.Absent || hasOtherIndex {
		return fmt.Errorf("%w: service %q has an existing policy with modify_index %d",
			registry.ErrPreconditionFailed, service, old.ModifyIndex)
	}
	return nil
}

// replace stores the next policy if the precondition holds, and records the change in the history.
func (p PolicyChange) replace(t *txn, old, next *registry.Policy) error {
	if err := p.CheckPrecondition(old); err != nil {
		return err
	}
	if old == nil && next == nil {
		return fmt.Errorf("%w for service %q", registry.ErrPolicyNotFound, p.Policy.Service)
	}
	if old == next {
		return nil
	}
	if err := t.checkSplit(old, next); err != nil {
		return err
	}
	if disables := old.RolloutDuration() > 0 && next.RolloutDuration() == 0; disables && t.follows(2) {
		if err := t.rolloutsOf(old.Service, p.By).checkDisable(); err != nil {
			return err
		}
	}

	if err := t.registry.SetPolicy(t.entry.index, p.Policy.Service, next); err != nil {
		return err
	}
	store.Set(&t.state, t.machine.history.RecordPolicy(t.state.History(), t.origin(p.By), old, next))
	return nil
}
