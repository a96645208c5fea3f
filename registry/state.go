package registry

import (
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	iradix "github.com/hashicorp/go-immutable-radix/v2"
)

// State is an immutable version of everything that is registered, with its recent changes. Readers share it without
// locks and can keep it as long as they like.
type State struct {
	index     uint64
	instances int
	services  *iradix.Tree[*Service] // by name; none is empty
	history   stateHistory
	retained  []*RetainedMaintenance
}

// NewState returns an empty State at index 0.
func NewState() *State {
	return &State{services: iradix.New[*Service](), history: stateHistory{tombstones: iradix.New[*Service]()}}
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

// Instance returns one instance. The error is [ErrServiceNotFound] or [ErrInstanceNotFound].
func (s *State) Instance(service, id string) (*Instance, error) {
	found := s.Service(service)
	if found == nil {
		return nil, serviceNotFound(service)
	}
	i := found.Get(id)
	if i == nil {
		return nil, instanceNotFound(service, id)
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
	instances *iradix.Tree[*Instance] // by ID

	tags      atomic.Pointer[[]string]
	encoded   atomic.Pointer[[]byte]
	encodings encodings
}

type serviceInfo struct {
	name      string
	index     uint64
	changedAt Time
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
func (s *Service) ChangedAt() Time { return s.changedAt }

// Len returns the number of instances with any status. It is 0 only for a tombstone.
func (s *Service) Len() int { return s.len }

// Healthy returns the number of instances that are healthy and not in maintenance.
func (s *Service) Healthy() int { return s.healthy }

// Preserved returns the number of instances that self-preservation keeps in discovery; see [Check.Preserved].
func (s *Service) Preserved() int { return s.preserved }

// Get returns an instance, or nil if it does not exist.
func (s *Service) Get(id string) *Instance {
	i, _ := s.instances.Get([]byte(id))
	return i
}

// Instances yields the instances with any status, sorted by ID.
func (s *Service) Instances() iter.Seq[*Instance] { return values(s.instances) }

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

// Snapshot returns a copy of the service with all its instances.
func (s *Service) Snapshot() Snapshot {
	instances := make([]Instance, 0, s.len)
	for i := range s.Instances() {
		instances = append(instances, *i)
	}
	return Snapshot{Service: s.name, Index: s.index, Instances: instances}
}

// Encoded returns the result of encode and keeps it until the service changes. All callers must pass the same function.
// The first callers may call it concurrently. Do not change the result.
func (s *Service) Encoded(encode func(*Service) []byte) []byte {
	if b := s.encoded.Load(); b != nil {
		return *b
	}
	b := encode(s)
	s.encoded.Store(&b)
	return b
}

// The encodings that a version of a service keeps are limited in number and size. But one is always kept: for a service
// with large instances, many watchers may wait for the same snapshot.
const (
	maxEncodings             = 64
	maxEncodedBytes          = 8 << 10
	maxEncodedBytesPerMember = 2 << 10
)

// EncodingKey identifies an encoding of a service. Equal keys must stand for equal bytes.
type EncodingKey struct {
	Kind  string
	From  uint64 // the index at which a delta begins
	Query string // in a canonical form
}

type encodings struct {
	mu    sync.Mutex
	byKey map[EncodingKey]func() []byte
	bytes int
}

// EncodedAs is like [Service.Encoded] for several encodings. Concurrent calls with the same key wait for one result.
func (s *Service) EncodedAs(key EncodingKey, encode func(*Service) []byte) []byte {
	e := &s.encodings
	e.mu.Lock()
	get, ok := e.byKey[key]
	if !ok {
		keep := len(e.byKey) < maxEncodings
		get = sync.OnceValue(func() []byte {
			b := encode(s)
			if keep {
				e.encoded(key, len(b), maxEncodedBytes+maxEncodedBytesPerMember*s.len)
			}
			return b
		})
		if e.byKey == nil {
			e.byKey = map[EncodingKey]func() []byte{}
		}
		if keep {
			e.byKey[key] = get
		}
	}
	e.mu.Unlock()
	return get()
}

// encoded counts a new encoding, or removes it if it is too large to be kept.
func (e *encodings) encoded(key EncodingKey, size, maxBytes int) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.bytes > 0 && e.bytes+size > maxBytes {
		delete(e.byKey, key)
		return
	}
	e.bytes += size
}
