package history

import (
	"cmp"
	"reflect"
	"strconv"
	"strings"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// policyID is the [Transition.ID] of the change of a policy. No instance has an ID with a space.
const policyID = "traffic policy"

// RecordPolicy adds the change of a policy to the newest history. Nil stands for no policy.
func (x *Index) RecordPolicy(history History, o Origin, old, next *registry.Policy) History {
	cause := Cause{Rule: RulePolicy, By: o.By, Term: o.Term}
	if next == nil {
		cause.Evidence = "deleted"
	} else {
		cause.Changes = changedPolicyFields(cmp.Or(old, &registry.Policy{}), next)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	t := Transition{Service: cmp.Or(old, next).Service, ID: policyID, Index: o.Index, Time: o.ProposedAt.UnixNano()}
	return x.addWithinLimits(history, t, cause, o.Instances)
}

func (x *Index) recordRestoredPolicies(history History, o Origin, before, next *catalog.State) History {
	for old := range before.Policies() {
		if next.Policy(old.Service) == nil {
			history = x.RecordPolicy(history, o, old, nil)
		}
	}
	for p := range next.Policies() {
		if old := before.Policy(p.Service); old == nil || changedPolicyFields(old, p) != nil {
			history = x.RecordPolicy(history, o, old, p)
		}
	}
	return history
}

// changedPolicyFields compares two policies. The texts are a part of the replicated state, so they
// must not change.
func changedPolicyFields(old, next *registry.Policy) (changes []FieldChange) {
	compare := func(field string, text func(*registry.Policy) string) {
		from := text(old)
		to := text(next)
		if from != to {
			changes = append(changes, FieldChange{
				Field: field,
				Old:   truncate(from, MaxEvidenceBytes),
				New:   truncate(to, MaxEvidenceBytes),
			})
		}
	}
	compare("split", func(p *registry.Policy) string { return p.Split.String() })
	compare("sticky.header", func(p *registry.Policy) string { return p.Sticky.Header })
	compare("sticky.cookie", func(p *registry.Policy) string { return p.Sticky.Cookie })
	compare("pin_header", func(p *registry.Policy) string { return p.PinHeader })
	compare("timeout", func(p *registry.Policy) string { return strings.TrimPrefix(p.Timeout.String(), "0s") })
	compare("try_timeout", func(p *registry.Policy) string { return strings.TrimPrefix(p.TryTimeout.String(), "0s") })
	compare("retries", func(p *registry.Policy) string {
		if p.Retries == nil {
			return ""
		}
		return strconv.Itoa(*p.Retries)
	})
	compare("access", func(p *registry.Policy) string { return p.Access.String() })
	if !reflect.DeepEqual(old.Routes, next.Routes) {
		changes = append(changes, FieldChange{Field: "routes"})
	}
	return changes
}
