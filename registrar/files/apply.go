package files

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

// Options change what [Set.Apply] does.
type Options struct {
	Prune  bool // deregister the instances of the owners that the set does not have
	DryRun bool // write nothing
}

// Result is what [Set.Apply] has done, or would do in a dry run.
type Result struct {
	Instances registrar.Plan // has the deregistrations also without [Options.Prune]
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

// Apply makes the registry match the set. It checks all permissions before the first write. If a write fails, earlier
// ones stay, and the next call does the rest.
func (s *Set) Apply(ctx context.Context, client *apiclient.Client, o Options) (Result, error) {
	instances, err := s.compareInstances(ctx, client, o)
	if err != nil {
		return Result{}, err
	}
	policies, err := s.comparePolicies(ctx, client, o)
	if err != nil || o.DryRun {
		return Result{instances, policies}, err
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
	return Result{instances, policies}, registrar.Write(ctx, client, writes)
}

func (s *Set) compareInstances(ctx context.Context, client *apiclient.Client, o Options) (all registrar.Plan, err error) {
	for _, name := range slices.Sorted(maps.Keys(s.owners)) {
		owner := registrar.Owner{Name: name, Client: client, DryRun: o.DryRun}
		plan, err := owner.Compare(ctx, s.owners[name])
		if err != nil {
			return nil, err
		}
		all = append(all, plan...)
	}
	for _, c := range all {
		if c.Action == registrar.Refuse || (c.Action == registrar.Deregister && o.Prune && c.Err != nil) {
			return nil, fmt.Errorf("%s: %w", c.Origin, c.Err)
		}
	}
	if o.Prune {
		all = all.WithMoves()
	}
	return all, nil
}

func (s *Set) comparePolicies(ctx context.Context, client *apiclient.Client, o Options) (changes []PolicyChange, err error) {
	me, err := registrar.Caller(ctx, client, o.DryRun)
	if err != nil {
		return nil, err
	}
	for _, p := range s.policies {
		if err := me.Require(auth.Write, p.Service); err != nil {
			return nil, fmt.Errorf("%s: %w", p.origin, err)
		}
		response, err := apiclient.Do(ctx, client, apiclient.GetPolicy(p.Service, apiclient.Query{Linearizable: true}))
		if err != nil && !errors.Is(err, registry.ErrPolicyNotFound) {
			return nil, err
		}
		old, next := response.Body, p.Policy
		if next.Split == nil { // A run from Git must not undo a rollout. The nodes do the same for Access.
			next.Split = old.Split
		}
		stored := registry.Revision{}.SetPolicy(&old, next)
		if stored == &old {
			continue
		}
		err = next.Validate()
		if stored.Access.String() != old.Access.String() {
			err = cmp.Or(err, me.Require(auth.Operator, "")) // A node would ignore the change.
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", p.origin, err)
		}
		next.ModifyIndex = old.ModifyIndex
		changes = append(changes, PolicyChange{next, registrar.Difference(old.Normalize(), stored.Normalize())})
	}
	return changes, nil
}
