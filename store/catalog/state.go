package catalog

import (
	"fmt"
	"iter"
	"slices"
	"sync/atomic"

	iradix "github.com/hashicorp/go-immutable-radix/v2"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/registry"
)

// State is an immutable version of everything that is registered, with its recent changes. Readers share it without
// locks and can keep it as long as they like.
type State struct {
	index     uint64
	instances int
	services  *iradix.Tree[*Service] // by name; none is empty
	log       stateLog
	retained  []*RetainedMaintenance
	hashes    tableHashes
}

// NewState returns an empty State at index 0.
func NewState() *State {
	return &State{services: iradix.New[*Service](), log: stateLog{tombstones: iradix.New[*Service]()}}
}

// Index returns the index of the last log entry that was applied, even if the entry changed nothing.
func (s *State) Index() uint64 { return s.index }

// Len returns the number of instances of all services.
func (s *State) Len() int { return s.instances }

// Service returns a service, or nil if it has no instances.
func (s *State) Service(name string) *Service {
	service, _ := s.services.Get([]byte(name))
	return service
}

// Services yields the services, sorted by name.
func (s *State) Services() iter.Seq[*Service] { return values(s.services) }

// Instance returns one instance. The error is [registry.ErrServiceNotFound] or [registry.ErrInstanceNotFound].
func (s *State) Instance(service, id string) (*registry.Instance, error) {
	found := s.Service(service)
	if found == nil {
		return nil, fmt.Errorf("%w: %q", registry.ErrServiceNotFound, service)
	}
	i := found.Get(id)
	if i == nil {
		return nil, fmt.Errorf("%w: %q of service %q", registry.ErrInstanceNotFound, id, service)
	}
	return i, nil
}

func values[T any](tree *iradix.Tree[T]) iter.Seq[T] {
	return func(yield func(T) bool) {
		tree.Root().Walk(func(_ []byte, v T) bool { return !yield(v) })
	}
}

// Service is an immutable version of one service, with its recent changes. Versions of the [State] share it until it
// changes.
type Service struct {
	serviceInfo
	instances *iradix.Tree[*registry.Instance] // by ID

	tags      atomic.Pointer[[]string]
	encoded   atomic.Pointer[[]byte]
	encodings encodings
}

type serviceInfo struct {
	name      string
	index     uint64
	changedAt registry.Time
	hash      codec.Hash // of its record in the table of services; zero without instances
	len       int
	healthy   int
	preserved int
	changes   changeLog[instanceChange]
}

// Name returns the name of the service.
func (s *Service) Name() string { return s.name }

// Index returns the index of the last change that watchers see, which may be the removal of an instance.
func (s *Service) Index() uint64 { return s.index }

// ChangedAt returns the time of the change at [Service.Index].
func (s *Service) ChangedAt() registry.Time { return s.changedAt }

// Len returns the number of instances with any status. It is 0 only for a tombstone.
func (s *Service) Len() int { return s.len }

// Healthy returns the number of instances that are healthy and not in maintenance.
func (s *Service) Healthy() int { return s.healthy }

// Preserved returns the number of instances that self-preservation keeps in discovery; see [registry.Check.Preserved].
func (s *Service) Preserved() int { return s.preserved }

// Get returns an instance, or nil if it does not exist.
func (s *Service) Get(id string) *registry.Instance {
	i, _ := s.instances.Get([]byte(id))
	return i
}

// Instances yields the instances with any status, sorted by ID.
func (s *Service) Instances() iter.Seq[*registry.Instance] { return values(s.instances) }

// Tags returns the sorted tags of all instances, without duplicates. Do not change the slice.
func (s *Service) Tags() []string {
	if tags := s.tags.Load(); tags != nil {
		return *tags
	}
	tags := []string{}
	for i := range s.Instances() {
		tags = append(tags, i.Tags...)
	}
	slices.Sort(tags)
	tags = slices.Clip(slices.Compact(tags))
	s.tags.Store(&tags)
	return tags
}

// Select returns the instances that the query selects, sorted by ID. The result is never nil, so that it is a list in JSON.
func (s *Service) Select(q registry.Query) []*registry.Instance {
	selected := []*registry.Instance{}
	if q.IsZero() {
		selected = make([]*registry.Instance, 0, s.healthy)
	}
	for i := range s.Instances() {
		if q.Match(i) {
			selected = append(selected, i)
		}
	}
	return selected
}
