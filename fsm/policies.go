package fsm

import (
	"cmp"
	"fmt"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/operation"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/codec"
)

const kindPolicyChange = 'P'

// PolicyChange sets or deletes the policy of a service. Key and By are those of a [Write].
type PolicyChange struct {
	Key    string
	By     codec.Client
	Policy registry.Policy // normalized; only the service for a deletion
	Delete bool
	If     operation.Precondition

	// DeleteAccess makes a deletion remove the access rules too.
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
	return cmp.Or(p.Policy.Validate(), validateKey(p.Key), p.By.Validate())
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
	request := hashRequest(PolicyChange{Policy: p.Policy, Delete: p.Delete, If: p.If}.Encode())
	old := t.registry.Policy(p.Policy.Service)
	if record := t.machine.records[p.Key]; record != nil {
		if record.Request != request {
			return Result{}, errKeyReused(record)
		}
		return Result{Index: record.Index, Policy: p.next(old, registry.Revision{Index: record.Index})}, refusalOf(record)
	}
	next := p.next(old, registry.Revision{Index: t.entry.index, Time: registry.TimeOf(t.entry.time())})
	err := p.replace(t, old, next)
	if p.Key != "" {
		t.remember(p.Key, request, nil, err)
		t.trimRecords()
	}
	return Result{Policy: next}, err
}

// next returns the policy after the change, or nil.
func (p PolicyChange) next(old *registry.Policy, at registry.Revision) *registry.Policy {
	if p.Delete && (p.DeleteAccess || old.AccessRules() == nil) {
		return nil
	}
	return at.SetPolicy(old, p.Policy.Normalize())
}

func (p PolicyChange) replace(t *txn, old, next *registry.Policy) error {
	switch service := p.Policy.Service; {
	case old == nil && p.If.Match != 0:
		return fmt.Errorf("%w: service %q has no policy", registry.ErrPreconditionFailed, service)
	case old != nil && (p.If.Absent || (p.If.Match != 0 && p.If.Match != old.ModifyIndex)):
		return fmt.Errorf("%w: service %q has a policy with the modify_index %d", registry.ErrPreconditionFailed, service, old.ModifyIndex)
	case old == nil && next == nil:
		return fmt.Errorf("%w: service %q has none", registry.ErrPolicyNotFound, service)
	case old == next:
		return nil
	}
	if err := t.registry.SetPolicy(t.entry.index, p.Policy.Service, next); err != nil {
		return err
	}
	store.Set(&t.state, t.machine.history.RecordPolicy(t.state.History(), t.origin(p.By), old, next))
	return nil
}
