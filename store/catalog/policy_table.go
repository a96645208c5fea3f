package catalog

import (
	"crypto/sha256"
	"fmt"
	"iter"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/table"
)

// A policy reaches watchers in the snapshots of its service. So the change log of a service begins
// again when its policy changes. A watch then can't send a delta, and sends a snapshot. A service
// without instances gets a tombstone for that purpose.
//
// The change log also begins again when a service with a policy gets its first instance, because a
// watch of all services does not begin with those that have no instances.

// Policy returns the policy of a service, or nil. The service need not exist.
// Do not change the result.
func (s *State) Policy(service string) *registry.Policy {
	p, _ := s.policies.Get(service)
	return p
}

// Policies yields all policies, sorted by service.
func (s *State) Policies() iter.Seq[*registry.Policy] { return s.policies.ScanValues }

// Policy returns the policy of the service, or nil.
func (s *Service) Policy() *registry.Policy { return s.policy }

// Policy returns the current policy of a service in the transaction, or nil.
func (t *Txn) Policy(service string) *registry.Policy { return t.next.Policy(service) }

// SetPolicy replaces the policy of a service at an index. Nil deletes it.
// The error is a [registry.InvalidError] if there are too many policies.
func (t *Txn) SetPolicy(index uint64, service string, p *registry.Policy) error {
	if err := t.storePolicy(service, p); err != nil {
		return err
	}
	t.changedPolicies = append(t.changedPolicies, service)
	s := t.service(service)
	if s.len > 0 { // The time of a tombstone says when the last instance left.
		s.changedAt = t.now
	}
	t.resetChangeLog(s, index)
	t.hashService(s)
	return nil
}

func (t *Txn) storePolicy(service string, p *registry.Policy) error {
	old := t.Policy(service)
	if old == nil && t.next.policies.Len() >= api.MaxPolicies {
		reason := fmt.Sprintf("a cluster can have at most %d policies; delete unused ones first", api.MaxPolicies)
		return &registry.InvalidError{Field: "policy", Reason: reason}
	}

	t.next.policies = t.next.policies.Clone()
	if p != nil {
		t.next.policies.Set(service, p)
	} else {
		t.next.policies.Delete(service)
	}
	t.next.hashes.policies.RemoveAll(policyHash(old))
	t.next.hashes.policies.AddAll(policyHash(p))

	if t.current(service) != nil || t.base.Tombstone(service) != nil {
		t.service(service).policy = p
	}
	return nil
}

func appendPolicy(b []byte, p *registry.Policy) []byte {
	return codec.Append(b, func(c *codec.Coder) { codec.PolicyFields(c, p) })
}

func policyHash(p *registry.Policy) codec.Hash {
	if p == nil {
		return codec.Hash{}
	}
	return sha256.Sum256(appendPolicy([]byte("#policy\x00"), p))
}

type policyTable struct{ *State }

// PolicyTable returns the table of policies.
func PolicyTable(s *State) table.Content { return policyTable{s} }

func (t policyTable) Hash() codec.Hash { return t.hashes.policies }

func (t policyTable) Segments() iter.Seq[table.Segment] {
	return table.OneSegment(func(yield func(key, value []byte) bool) {
		t.policies.Scan(func(service string, p *registry.Policy) bool {
			return yield([]byte(service), appendPolicy(nil, p))
		})
	})
}

// AddPolicy adds a record of [PolicyTable].
func (l *Loader) AddPolicy(key, value []byte) error {
	const maxRecordBytes = 10 * registry.MaxPolicyBytes // with the access rules and the rollouts
	if len(value) > maxRecordBytes {
		return fmt.Errorf("policy for %q is too large", key)
	}

	p := new(registry.Policy)
	err := codec.Decode(value, func(c *codec.Coder) { codec.PolicyFields(c, p) })
	if err == nil && l.Visit != nil {
		err = validateStoredPolicy(p)
	}
	if err != nil {
		return fmt.Errorf("policy for %q: %w", key, err)
	}
	if p.Service != string(key) {
		return fmt.Errorf("policy for %q is stored under the wrong key", p.Service)
	}
	return l.txn.storePolicy(p.Service, p)
}

// validateStoredPolicy checks a policy of a backup. It ignores the rollouts, of which a restore
// takes only the valid ones.
func validateStoredPolicy(p *registry.Policy) error {
	if err := p.Validate(); err != nil {
		return err
	}
	return ValidateTime("split_since", p.SplitSince)
}
