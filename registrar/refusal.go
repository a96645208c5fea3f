package registrar

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
)

const keptHint = "; existing instances stay registered, but none are added or updated"

// refusalOf returns why an entry can't be registered, or nil.
func (c comparison) refusalOf(e Entry) error {
	if e.Err != nil {
		return e.Err
	}
	return c.authorize(&e.Instance)
}

// refuse returns one [Refuse] for each origin of the entries, and the changes for the instances that
// they keep. It adds those instances to kept. An instance that is already a key of kept belongs to
// another entry, and is left alone.
func (c comparison) refuse(entries []Entry, kept map[api.InstanceName]bool) Plan {
	var refusals, ofInstances Plan
	reported := map[string]bool{}       // by origin
	keepsInstances := map[string]bool{} // by origin
	for _, e := range entries {
		if !reported[e.Origin] {
			reported[e.Origin] = true
			refusal := Change{Action: Refuse, Entry: e}
			refusal.Err = c.refusalOf(e)
			refusal.Detail = refusal.Err.Error()
			refusals = append(refusals, refusal)
		}

		for _, old := range c.registered[e.Instance.Service] {
			if _, isTaken := kept[nameOf(old)]; isTaken || !c.mayKeep(&e, old) {
				continue
			}
			// The registered instance stands in for the entry, so all other rules apply to it.
			changes, keep := c.changesFor(Entry{Origin: e.Origin, Instance: *old, Health: e.Health})
			for _, change := range changes {
				change.keptBy = &e
				ofInstances = append(ofInstances, change)
			}
			kept[nameOf(old)] = keep
			keepsInstances[e.Origin] = keepsInstances[e.Origin] || keep
		}
	}

	for n, refusal := range refusals {
		if keepsInstances[refusal.Origin] {
			refusals[n].Detail += keptHint
		}
	}
	return slices.Concat(refusals, ofInstances)
}

// mayKeep reports whether a refused entry keeps an instance of its service. The entry must have an
// ID or an address, and whichever of ID, address and port it has must match.
func (c comparison) mayKeep(e *Entry, old *registry.Instance) bool {
	known := &e.Instance
	isIdentified := known.ID != "" || known.Address != ""
	matches := (known.ID == "" || known.ID == old.ID) &&
		(known.Address == "" || known.Address == old.Address) &&
		(known.Port == 0 || known.Port == old.Port)
	if e.Withdrawn || !isIdentified || !matches || !c.owns(old) {
		return false
	}
	// Without this permission, the loop could not report that the instance has failed.
	return c.me.Require(auth.Write, old.Service) == nil
}

// invalidChangeError means that a node has refused a batch because of one registration. A
// comparison can't foresee that, because the reason lies in the node's settings, such as the
// networks that health checks may reach.
type invalidChangeError struct {
	position int // in the batch
	origin   string
	problem  *api.Problem
}

func (e *invalidChangeError) Error() string { return e.origin + ": " + e.problem.Error() }

// Unwrap returns a problem that names the origin, because a command prints only the problem.
func (e *invalidChangeError) Unwrap() error {
	problem := *e.problem
	problem.Detail = e.origin + ": " + problem.Detail
	return &problem
}

// withInvalidChange converts the error of a batch to an [invalidChangeError] if it is one.
func withInvalidChange(err error, batch Plan) error {
	problem, ok := errors.AsType[*api.Problem](err)
	if !ok || problem.Code != api.CodeInvalidRequest {
		return err
	}
	position := 0
	if problem.Position != nil {
		position = *problem.Position
	} else if len(batch) > 1 { // Only a batch with a single operation needs no position.
		return err
	}
	if position < 0 || position >= len(batch) {
		return err
	}
	if action := batch[position].Action; action != Register && action != Update {
		return err
	}

	// The position means nothing to the user, and differs from one batch to the next.
	problem = new(*problem)
	problem.Detail = strings.TrimPrefix(problem.Detail, fmt.Sprintf("operation %d: ", position))
	return &invalidChangeError{position: position, origin: batch[position].Origin, problem: problem}
}

// refusedByNode returns the changes that replace a [Register] or an [Update] that a node has found
// invalid. As in [comparison.refuse], the registered instance stays unless its endpoint has
// changed.
func (c Change) refusedByNode(reason error) Plan {
	refusal := Change{Action: Refuse, Entry: c.Entry, Detail: reason.Error()}
	refusal.Err = reason
	if c.old == nil {
		return Plan{refusal}
	}
	registered := Change{Action: Deregister, Origin: c.Origin, Instance: *c.old}
	if sameEndpoint(c.old, &c.Instance) {
		registered.Action = Unchanged
		registered.keptBy = &c.Entry
		refusal.Detail += keptHint
	}
	return Plan{refusal, registered}
}
