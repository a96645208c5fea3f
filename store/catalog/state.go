package catalog

import (
	"context"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"
	"weak"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/sortedmap"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

// State is an immutable version of everything that is registered, with its recent changes. Readers
// share it without locks and can keep it as long as they like.
type State struct {
	index       uint64
	instances   int
	size        int                     // of the instances; see [State.Size]
	largest     int                     // see [State.LargestService]
	services    sortedmap.Map[*Service] // by name; none is empty
	changed     uint64                  // see [State.ChangeIndex]
	lookups     lookups
	hostOutputs uint64 // see [State.HostOutputs]
	log         stateLog
	retained    []*RetainedMaintenance
	policies    sortedmap.Map[*registry.Policy] // by service
	hashes      tableHashes

	hostMaintenances     sortedmap.Map[*HostMaintenance] // by host
	hostMaintenancesSize int                             // see [State.Size]

	encodings *encodings // of this version only; a pointer, because a transaction copies the state
}

// NewState returns an empty State at index 0.
func NewState() *State {
	return &State{
		services:         sortedmap.New[*Service](),
		policies:         sortedmap.New[*registry.Policy](),
		hostMaintenances: sortedmap.New[*HostMaintenance](),
		lookups:          sortedmap.New[struct{}](),
		log:              stateLog{tombstones: sortedmap.New[*Service]()},
		encodings:        new(encodings),
	}
}

// Index returns the index of the last log entry that was applied, even if the entry changed
// nothing.
func (s *State) Index() uint64 { return s.index }

// ChangeIndex returns an index after which no service and no maintenance of a host has changed.
// It is the index of the last change, or the [State.ChangeLogFloor] if that is higher, as after the
// state was loaded.
func (s *State) ChangeIndex() uint64 { return max(s.changed, s.log.floor) }

// Len returns the number of instances of all services.
func (s *State) Len() int { return s.instances }

// Service returns a service, or nil if it has no instances.
func (s *State) Service(name string) *Service {
	service, _ := s.services.Get(name)
	return service
}

// Services yields the services, sorted by name.
func (s *State) Services() iter.Seq[*Service] { return s.services.ScanValues }

// Instance returns one instance. The error is [registry.ErrServiceNotFound] or
// [registry.ErrInstanceNotFound].
func (s *State) Instance(service, id string) (*registry.Instance, error) {
	found := s.Service(service)
	if found == nil {
		return nil, fmt.Errorf("%w: %q", registry.ErrServiceNotFound, service)
	}
	i := found.Get(id)
	if i == nil {
		return nil, fmt.Errorf("%w: %q in service %q", registry.ErrInstanceNotFound, id, service)
	}
	return i, nil
}

// Service is an immutable version of one service, with its recent changes. Versions of the [State]
// share it until it changes.
type Service struct {
	serviceInfo
	instances sortedmap.Map[record] // by ID

	decoded   atomic.Pointer[weak.Pointer[decodedInstances]] // of this or an earlier version; see [Service.decodeAll]
	decoding  sync.Mutex                                     // held by readers while they replace decoded
	summaries atomic.Pointer[[]any]                          // see [Summary]
	encoded   atomic.Pointer[Encoding]
	encodings encodings
}

type serviceInfo struct {
	name      string
	index     uint64
	changedAt registry.Time
	hash      codec.Hash // of its record in the table of services; zero without instances
	len       int
	size      int // of the instances; see [State.Size]
	healthy   int
	preserved int
	leases    int
	expired   int
	checked   int

	healthyCopies int // from other sites; see [sitecopy.Serves]

	checksum uint32 // the sum of [api.InstanceChecksum]
	policy   *registry.Policy
	changes  changeLog[instanceChange]
}

// Checksum returns the checksum of the instances and the policy of a service, which need not exist;
// see [api.Bookmark].
func (s *State) Checksum(name string) uint32 {
	checksum := api.PolicyChecksum(s.Policy(name))
	if service := s.Service(name); service != nil {
		checksum += service.checksum
	}
	return checksum
}

// Name returns the name of the service.
func (s *Service) Name() string { return s.name }

// Index returns the index of the last change that watchers see, which may be the removal of an
// instance.
func (s *Service) Index() uint64 { return s.index }

// ChangedAt returns the time of the change at [Service.Index].
func (s *Service) ChangedAt() registry.Time { return s.changedAt }

// Len returns the number of instances with any status. It is 0 only for a tombstone.
func (s *Service) Len() int { return s.len }

// Healthy returns the number of instances that are healthy and not in maintenance.
func (s *Service) Healthy() int { return s.healthy }

// Preserved returns the number of instances that self-preservation keeps in discovery; see
// [registry.Check.Preserved].
func (s *Service) Preserved() int { return s.preserved }

// Leases returns the number of instances with a lease, which may have expired.
func (s *Service) Leases() int { return s.leases }

// Expired returns the number of instances whose lease has expired.
func (s *Service) Expired() int { return s.expired }

// Checked returns the number of instances with health checks.
func (s *Service) Checked() int { return s.checked }

// Get returns an instance, or nil if it does not exist.
func (s *Service) Get(id string) *registry.Instance {
	r, _ := s.instances.Get(id)
	return r.decode()
}

// Instances yields the instances with any status, sorted by ID.
func (s *Service) Instances() iter.Seq[*registry.Instance] { return s.decodeAll }

// Select returns the instances that the query selects, sorted by ID. The result is never nil, so
// that it is a list in JSON. A filter stops when ctx ends. Then the error is the cause of ctx.
func (s *Service) Select(ctx context.Context, q registry.Query) ([]*registry.Instance, error) {
	selected := []*registry.Instance{}
	if q.IsZero() {
		selected = make([]*registry.Instance, 0, s.healthy)
	}
	for i := range s.decodeAll {
		if q.Filter != nil && ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if q.Match(i) {
			selected = append(selected, i)
		}
	}
	return selected, nil
}
