package files

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

// Options change what [Set.Apply] does.
type Options struct {
	Prune  bool // deregister instances that belong to an owner in the set, but are no longer listed
	DryRun bool // write nothing

	// CheckAccess is optional. It is called for each policy that changes, with the old and the new
	// access rules, which may be nil. An error prevents all writes.
	CheckAccess func(service string, old, next *registry.Access) error
}

// Result is what [Set.Apply] has done, or would do in a dry run.
type Result struct {
	Instances registrar.Plan // lists the deregistrations even if [Options.Prune] is off
	Policies  []PolicyChange // without the unchanged ones
}

// PolicyChange is a policy that differs from the one in the registry.
type PolicyChange struct {
	New    registry.Policy // with the ModifyIndex of the old one
	Detail string          // see [registrar.Difference]
}

// Clear removes all instances and policies from the set, and keeps its owners.
func (s *Set) Clear() {
	for owner := range s.owners {
		s.owners[owner] = nil
	}
	s.policies = nil
}

// Apply makes the registry match the set. It checks all permissions and owners before the first
// write. If a write fails, earlier ones stay, and the next call does the rest.
func (s *Set) Apply(ctx context.Context, client *apiclient.Client, o Options) (Result, error) {
	instances, err := s.compareInstances(ctx, client, o)
	if err != nil {
		return Result{}, err
	}
	policies, err := s.comparePolicies(ctx, client, o)
	if err != nil || o.DryRun {
		return Result{Instances: instances, Policies: policies}, err
	}

	// Policies come first, because a split may keep calls away from a new instance.
	for _, p := range policies {
		if _, err := apiclient.Do(ctx, client, apiclient.SetPolicy(p.New, 0)); err != nil {
			return Result{}, err
		}
	}
	writes := instances.Only(registrar.Register, registrar.Update)
	if o.Prune {
		writes = append(writes, instances.Only(registrar.Deregister)...)
	}
	return Result{Instances: instances, Policies: policies}, registrar.Write(ctx, client, writes)
}

func (s *Set) compareInstances(ctx context.Context, client *apiclient.Client, o Options) (registrar.Plan, error) {
	var all registrar.Plan
	for _, name := range slices.Sorted(maps.Keys(s.owners)) {
		owner := registrar.Owner{Name: name, Client: client, DryRun: o.DryRun}
		plan, err := owner.Compare(ctx, s.owners[name])
		if err != nil {
			return nil, err
		}
		all = append(all, plan...)
	}

	for _, c := range all {
		isPruned := o.Prune && c.Action == registrar.Deregister
		mayNotPrune := isPruned && c.Err != nil
		if c.Action == registrar.Refuse || mayNotPrune {
			return nil, fmt.Errorf("%s: %w", c.Origin, c.Err)
		}
	}
	if o.Prune {
		all = all.WithMoves()
	}
	return all, checkConflicts(all)
}

func (s *Set) comparePolicies(ctx context.Context, client *apiclient.Client, o Options) ([]PolicyChange, error) {
	me, err := registrar.Caller(ctx, client, o.DryRun)
	if err != nil {
		return nil, err
	}

	var changes []PolicyChange
	for _, p := range s.policies {
		if err := me.Require(auth.Write, p.Service); err != nil {
			return nil, fmt.Errorf("%s: %w", p.origin, err)
		}
		query := apiclient.Query{Linearizable: true}
		response, err := apiclient.Do(ctx, client, apiclient.GetPolicy(p.Service, query))
		if err != nil && !errors.Is(err, registry.ErrPolicyNotFound) {
			return nil, err
		}

		old := response.Body
		next, err := CompletePolicy(p.Policy, old, me)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", p.origin, err)
		}
		stored := registry.Revision{}.SetPolicy(&old, next)
		if stored == &old {
			continue // The policy is unchanged.
		}
		if o.CheckAccess != nil {
			if err := o.CheckAccess(p.Service, old.Access, stored.Access); err != nil {
				return nil, fmt.Errorf("%s: %w", p.origin, err)
			}
		}
		detail := registrar.Difference(old.Normalize(), stored.Normalize())
		changes = append(changes, PolicyChange{New: next, Detail: detail})
	}
	return changes, nil
}

// CompletePolicy returns the policy to send for a normalized one from a file. The old policy is
// the one in the registry, or empty. The result has its ModifyIndex, so [apiclient.SetPolicy] fails
// if the policy changes in between. CompletePolicy returns an error if the result is invalid, or if
// it changes the access rules and the caller is not an operator.
func CompletePolicy(fromFile, old registry.Policy, me api.Me) (registry.Policy, error) {
	next := fromFile
	// A file without a split keeps the current one, so that it does not undo 'muster split'. The
	// nodes keep the access rules and auto_rollout in the same way.
	if next.Split == nil {
		next.Split = old.Split
	}
	if err := next.Validate(); err != nil {
		return next, err
	}
	// The nodes check this too, but not in a dry run, and not before all are newer than 0.1.
	if next.Access != nil && next.Access.String() != old.Access.String() {
		if err := me.Require(auth.Operator, ""); err != nil {
			return next, fmt.Errorf("cannot change the access rules of %s: %w", next.Service, err)
		}
	}
	next.ModifyIndex = old.ModifyIndex
	return next, nil
}
