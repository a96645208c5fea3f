package registrar

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
)

// OwnerKey is the key of the metadata that names the owner of an instance.
const OwnerKey = "muster.owner"

// Entry is an instance in the list of a source.
type Entry struct {
	Origin   string            // tells the user where the entry comes from, such as "container web-1"
	Instance registry.Instance // from [Prepare]
	Health   registry.Report   // zero if the source knows nothing about health
	Err      error             // why the entry can't be registered; Instance may be incomplete then
}

// ErrUnreadable in [Entry.Err] means that the entry exists, but that the source could not read it.
// Its instance stays as it is.
var ErrUnreadable = errors.New("its state is unknown")

// Prepare returns a normalized copy of an instance that belongs to an owner. The error is a [registry.InvalidError].
func Prepare(owner string, i registry.Instance) (registry.Instance, error) {
	i = i.Normalize()
	if i.Metadata == nil {
		i.Metadata = map[string]string{}
	}
	i.Metadata[OwnerKey], i.RegistrationID = owner, Hash(owner)
	if i.Service == registry.HostService {
		return i, &registry.InvalidError{Field: "service", Reason: "is reserved for the hosts of Consul's API"}
	}
	return i, i.Validate()
}

// Hash returns eight hexadecimal digits for an owner. They are the registration ID of its instances. So the nodes
// refuse a write if another owner or the SDK has taken the instance since the comparison.
func Hash(owner string) string { return fmt.Sprintf("%.4x", sha256.Sum256([]byte(owner))) }

// Action is the kind of a [Change].
type Action string

// The actions. Only the first four write.
const (
	Register   Action = "register"
	Update     Action = "update"
	Report     Action = "report" // the health
	Deregister Action = "deregister"
	Unchanged  Action = "unchanged"
	Wait       Action = "wait"   // The entry is registered when it is healthy.
	Skip       Action = "skip"   // Somebody else has registered the instance.
	Refuse     Action = "refuse" // The entry is invalid, or the token lacks a permission for it.
)

// Change is what happens to an entry. For [Deregister], the entry has the instance of the registry.
type Change struct {
	Action Action
	Entry
	Detail string // for people: the error, the health, or the fields that differ
}

// Plan is the difference between a list and the registry. Deregistrations come last.
type Plan []Change

// Only returns the changes with one of the actions.
func (p Plan) Only(actions ...Action) Plan {
	return slices.DeleteFunc(slices.Clone(p), func(c Change) bool { return !slices.Contains(actions, c.Action) })
}

// WithMoves returns the plan of several owners, with an instance going directly from one that deregisters it to one
// that has skipped it.
func (p Plan) WithMoves() Plan {
	leaves := map[api.InstanceName]bool{}
	for _, c := range p.Only(Deregister) {
		leaves[nameOf(&c.Instance)] = true
	}
	p = slices.Clone(p)
	for n := range p {
		c := &p[n]
		conflict, ok := errors.AsType[*ConflictError](c.Err)
		if !ok || !leaves[nameOf(conflict.Other)] {
			continue
		}
		c.Action, c.Err, c.Detail = Register, nil, "moves from "+conflict.Other.Metadata[OwnerKey]
		if conflict.Other.ID == c.Instance.ID {
			c.Action, c.Instance.RegistrationID = Update, conflict.Other.RegistrationID
		}
		delete(leaves, nameOf(&c.Instance))
	}
	return slices.DeleteFunc(p, func(c Change) bool { return c.Action == Deregister && !leaves[nameOf(&c.Instance)] })
}

// comparison has what a list is compared with.
type comparison struct {
	owner      string
	me         api.Me
	registered map[string][]*registry.Instance // by service, of all owners
}

func (c comparison) plan(entries []Entry) (plan Plan) {
	kept := map[api.InstanceName]bool{}
	for _, e := range entries {
		changes, keep := c.changesFor(e)
		plan, kept[nameOf(&e.Instance)] = append(plan, changes...), keep
	}
	for _, service := range slices.Sorted(maps.Keys(c.registered)) {
		for _, i := range c.registered[service] {
			if !c.owns(i) || kept[nameOf(i)] {
				continue
			}
			e := Entry{Origin: "instance " + i.ID, Instance: *i, Err: c.me.Require(auth.Write, service)}
			plan = append(plan, Change{Action: Deregister, Entry: e})
		}
	}
	return plan
}

// changesFor returns the changes for an entry, and whether the owner's instance with its ID stays.
func (c comparison) changesFor(e Entry) (changes Plan, keep bool) {
	old := c.ownInstance(&e.Instance)
	if errors.Is(e.Err, ErrUnreadable) && old != nil {
		return Plan{{Unchanged, e, ""}}, true
	}
	if e.Err = cmp.Or(e.Err, c.authorize(&e.Instance)); e.Err != nil {
		return Plan{{Refuse, e, e.Err.Error()}}, false
	}
	if old != nil {
		e.Instance.RegistrationID = cmp.Or(old.RegistrationID, e.Instance.RegistrationID) // It may be that of an earlier owner.
	}
	isRegistered := old != nil && sameEndpoint(old, &e.Instance)
	if e.Err = c.conflict(&e.Instance, isRegistered); e.Err != nil {
		return Plan{{Skip, e, e.Err.Error()}}, false
	}

	// A registration can make an instance healthy, so an unhealthy entry gets none.
	healthy := e.Health.Status != registry.Unhealthy
	switch {
	case !healthy && !isRegistered:
		return Plan{{Wait, e, e.Health.Output}}, false
	case old == nil:
		return Plan{{Register, e, ""}}, true
	case healthy && !old.SameDocument(&e.Instance):
		changes = append(changes, Change{Update, e, Difference(old.Normalize(), e.Instance)})
	}
	// The output is not compared, because it may differ with each run of a check.
	if isRegistered && e.Health.Status != "" && e.Health.Status != cmp.Or(old.Reported.Status, registry.Healthy) {
		changes = append(changes, Change{Report, e, cmp.Or(e.Health.Output, string(e.Health.Status))})
	}
	if changes == nil {
		changes = Plan{{Unchanged, e, ""}}
	}
	return changes, true
}

func (c comparison) owns(i *registry.Instance) bool { return i.Metadata[OwnerKey] == c.owner }

// ownInstance returns the owner's instance with the same service and ID, or nil.
func (c comparison) ownInstance(wanted *registry.Instance) *registry.Instance {
	for _, i := range c.registered[wanted.Service] {
		if i.ID == wanted.ID && c.owns(i) {
			return i
		}
	}
	return nil
}

// ConflictError is the error of a [Skip].
type ConflictError struct{ Other *registry.Instance }

func (e *ConflictError) Error() string {
	text := fmt.Sprintf("it is already registered as %s, by %s", e.Other.ID, cmp.Or(e.Other.Metadata[OwnerKey], "an application or by hand"))
	if e.Other.Expired {
		text += "; its lease has expired, so deregister it if that process is gone"
	}
	return text
}

// conflict returns an error if somebody else has the ID of an instance, or its address and port.
func (c comparison) conflict(wanted *registry.Instance, isRegistered bool) error {
	// An application always wins. Another owner does not if it is gone, for example because its host has a new name. It
	// also does not if both have registered at the same time, because then both would deregister.
	wins := func(other *registry.Instance) bool {
		return other.Metadata[OwnerKey] == "" || (!other.Expired && !isRegistered)
	}
	var err error
	for _, other := range c.registered[wanted.Service] {
		switch {
		case other.ID == wanted.ID && !c.owns(other):
			return &ConflictError{other}
		case sameEndpoint(other, wanted) && !c.owns(other) && wins(other):
			err = &ConflictError{other}
		}
	}
	return err
}

// authorize checks the permissions in advance, because the nodes refuse a whole batch for one instance.
func (c comparison) authorize(i *registry.Instance) error {
	return cmp.Or(c.me.Require(auth.Write, i.Service), auth.RequireForChecks(i, c.me.Require))
}

func sameEndpoint(a, b *registry.Instance) bool { return a.Address == b.Address && a.Port == b.Port }

func nameOf(i *registry.Instance) api.InstanceName {
	return api.InstanceName{Service: i.Service, ID: i.ID}
}
