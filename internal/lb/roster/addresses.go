package roster

import (
	"slices"

	"github.com/musterhq/muster/registry"
)

// Address is where an instance listens.
type Address struct {
	Host string
	Port int
}

// AddressOf returns the address of an instance.
func AddressOf(i *registry.Instance) Address { return Address{i.Address, i.Port} }

// ByAddress groups the instances of a list for the rules that compare those at one address.
// The zero value is empty. It is not safe for concurrent use.
type ByAddress struct {
	groups map[Address][]*registry.Instance
}

// Apply takes over the changes of the list. It returns the groups that they affect, and the IDs
// that have left the list. The groups are not empty, are in any order, and are valid until the next
// call.
func (b *ByAddress) Apply(changes []Change) (affected map[Address][]*registry.Instance, removed []string) {
	if b.groups == nil {
		b.groups = map[Address][]*registry.Instance{}
	}
	affected = map[Address][]*registry.Instance{}
	for _, c := range changes {
		if c.Old != nil {
			at := AddressOf(c.Old)
			b.groups[at] = slices.DeleteFunc(b.groups[at], func(i *registry.Instance) bool { return i == c.Old })
			affected[at] = b.groups[at]
			if len(b.groups[at]) == 0 {
				delete(b.groups, at)
				delete(affected, at)
			}
		}
		if c.New == nil {
			removed = append(removed, c.ID)
			continue
		}
		at := AddressOf(c.New)
		b.groups[at] = append(b.groups[at], c.New)
		affected[at] = b.groups[at]
	}
	return affected, removed
}
