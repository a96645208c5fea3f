package catalog

import (
	"iter"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/sortedmap"
	"github.com/musterhq/muster/registry"
)

// lookups finds instances by the names that Consul's API uses. It is derived from the instances, so
// it is not stored. A key consists of its kind and of strings. Each part ends with a zero byte,
// which no valid string contains.
type lookups = sortedmap.Map[struct{}]

// The kinds of keys, and their strings. Only instances of Consul's API have keys.
const (
	byHost     = "h" // host, service, ID
	byConsulID = "i" // Consul's ID, host, service, ID
	byCheckID  = "c" // Consul's ID of a check, host, service, ID
)

func lookupKey(parts ...string) string { return strings.Join(parts, "\x00") + "\x00" }

// instanceOfKey returns the names of the instance to which the parts of a key belong.
// All kinds of keys end with them.
func instanceOfKey(parts []string) (service, id string) {
	return parts[len(parts)-2], parts[len(parts)-1]
}

// lookupKeys returns the keys of an instance, which may be nil.
func lookupKeys(i *registry.Instance) (keys []string) {
	if i == nil || i.Consul == nil {
		return nil
	}
	host := i.Consul.Host
	if i.Service != registry.HostService {
		keys = append(keys,
			lookupKey(byHost, host, i.Service, i.ID),
			lookupKey(byConsulID, i.Consul.ID, host, i.Service, i.ID),
		)
	}
	for n := range i.Checks {
		keys = append(keys, lookupKey(byCheckID, i.Checks[n].Name, host, i.Service, i.ID))
	}
	return keys
}

// lookups returns the lookups of the next state, which the transaction may change.
func (t *Txn) lookups() lookups {
	if !t.ownsLookups {
		t.next.lookups = t.next.lookups.Clone()
		t.ownsLookups = true
	}
	return t.next.lookups
}

func (t *Txn) updateLookups(c operation.Change) {
	old := lookupKeys(c.Old)
	next := lookupKeys(c.New)
	if slices.Equal(old, next) {
		return
	}
	for _, key := range old {
		t.lookups().Delete(key)
	}
	for _, key := range next {
		t.lookups().Set(key, struct{}{})
	}
}

// find yields each key that begins with the given parts, split into all of its parts.
func find(l lookups, parts ...string) iter.Seq[[]string] {
	return func(yield func([]string) bool) {
		prefix := lookupKey(parts...)
		if strings.Count(prefix, "\x00") != len(parts) {
			return // A part contains a zero byte, so it is no valid name. Clients can send such names.
		}
		l.Ascend(prefix, func(key string, _ struct{}) bool {
			return strings.HasPrefix(key, prefix) && yield(strings.Split(key[:len(key)-1], "\x00"))
		})
	}
}

// instancesAt yields the instances whose keys begin with some parts.
func (s *State) instancesAt(parts ...string) iter.Seq[*registry.Instance] {
	return func(yield func(*registry.Instance) bool) {
		for key := range find(s.lookups, parts...) {
			service, id := instanceOfKey(key)
			if !yield(s.Service(service).Get(id)) {
				return
			}
		}
	}
}

// OnHost yields the instances of Consul's API on a host, without the record of the host.
func (s *State) OnHost(host string) iter.Seq[*registry.Instance] { return s.instancesAt(byHost, host) }

// WithConsulID yields the instance that has one of Consul's IDs on a host.
func (s *State) WithConsulID(id, host string) iter.Seq[*registry.Instance] {
	return s.instancesAt(byConsulID, id, host)
}

// WithCheck is like [State.WithConsulID] for the ID of a check.
// It also yields the records of hosts.
func (s *State) WithCheck(id, host string) iter.Seq[*registry.Instance] {
	return s.instancesAt(byCheckID, id, host)
}
