package registrar

import (
	"cmp"
	"fmt"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
)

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
	owner := cmp.Or(e.Other.Metadata[OwnerKey], "an application or operator")
	text := fmt.Sprintf("already registered as %s by %s", e.Other.ID, owner)
	if e.Other.Expired {
		text += "; that instance's lease has expired, so deregister it if it is no longer running"
	}
	return text
}

// conflict returns an error if somebody else has the ID of an instance, or its address and port.
func (c comparison) conflict(wanted *registry.Instance, isRegistered bool) error {
	var err error
	for _, other := range c.registered[wanted.Service] {
		collides := other.ID == wanted.ID || sameEndpoint(other, wanted)
		if !collides || c.owns(other) {
			continue
		}
		if other.ID == wanted.ID {
			return &ConflictError{Other: other}
		}
		if takesPrecedence(other, wanted, isRegistered) {
			err = &ConflictError{Other: other}
		}
	}
	return err
}

// takesPrecedence reports whether somebody else's instance wins over the wanted one, which has the
// same address and port. isRegistered means that the registry already has both.
func takesPrecedence(other, wanted *registry.Instance, isRegistered bool) bool {
	if IsCopy(other) && !IsCopy(wanted) {
		return false
	}
	if IsCopy(wanted) && !IsCopy(other) && isRegistered {
		// The copy stays until its replacement works. Otherwise a check that has not run yet, or
		// that a firewall blocks, would take a service out of discovery while it moves.
		return other.Status == registry.Healthy || other.Maintenance.Enabled
	}
	if other.Metadata[OwnerKey] == "" {
		return true // An application wins.
	}
	// Another owner does not win if its lease has expired, for example because its host has a new
	// name. Nor does it win if both owners have registered at the same time, because then both
	// would deregister.
	return !other.Expired && !isRegistered
}

// authorize checks the permissions in advance, because the nodes refuse a whole batch if one
// instance in it is not allowed.
func (c comparison) authorize(i *registry.Instance) error {
	if err := c.me.Require(auth.Write, i.Service); err != nil {
		return err
	}
	return auth.RequireForChecks(i, c.me.Require)
}

func sameEndpoint(a, b *registry.Instance) bool {
	return a.Address == b.Address && a.Port == b.Port
}
