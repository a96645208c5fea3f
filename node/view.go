package node

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/node/watch"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// View is the result of a read: one immutable state of the registry, as far as the caller may read
// it. Lists omit the services that the caller may not read. A method that is asked for such a
// service returns a refusal, whether the service exists or not. Methods take names from
// [registry.FoldName].
type View struct {
	Age time.Duration // how old the state may be

	state  *catalog.State
	node   *Node
	caller Caller
}

// Index returns the index of the state.
func (v View) Index() uint64 { return v.state.Index() }

// Service returns a service, or [registry.ErrServiceNotFound].
func (v View) Service(name string) (*catalog.Service, error) {
	if err := v.authorize(name); err != nil {
		return nil, err
	}
	service := v.state.Service(name)
	if service == nil {
		return nil, fmt.Errorf("%w: no instance of %q is registered", registry.ErrServiceNotFound, name)
	}
	return service, nil
}

// ChangeIndex returns an index after which no service, member or maintenance of a host has changed.
// Unlike [View.Index], it ignores writes that watchers do not see.
func (v View) ChangeIndex() uint64 { return max(v.state.ChangeIndex(), v.membersIndex()) }

// ServiceIndex returns an index after which a service has not changed. The service need not exist.
// For [MembersService], the index also covers the members. The error is a refusal.
func (v View) ServiceIndex(name string) (uint64, error) {
	index := v.state.ChangeLogFloor()
	if service := cmp.Or(v.state.Service(name), v.state.Tombstone(name)); service != nil {
		index = service.Index()
	}
	if name == MembersService {
		index = max(index, v.membersIndex())
	}
	return index, v.authorize(name)
}

// Discover returns the instances of a service that match a query, as a line of JSON in the form of
// [api.DiscoverResponse]. The caller reserves the bytes until its request ends, and must not change
// them.
func (v View) Discover(ctx context.Context, name string, query registry.Query) ([]byte, error) {
	service, err := v.Service(name)
	if err != nil {
		return nil, err
	}
	encode := func() (response *catalog.Encoding, err error) {
		err = v.node.Compute(ctx, v.caller, func(ctx context.Context) (err error) {
			response, err = watch.Discover(ctx, service, query)
			return err
		})
		return response, err
	}
	var response *catalog.Encoding
	if query.IsZero() {
		// Most discoveries find a cached encoding, and need not wait in the queue for the CPUs.
		response, err = service.Encoded(encode)
	} else {
		response, err = encode()
	}
	if err != nil {
		return nil, err
	}
	return response.Data, v.caller.Reserve(response, len(response.Data))
}

// Instance returns an instance in any status, or [registry.ErrServiceNotFound] or
// [registry.ErrInstanceNotFound].
func (v View) Instance(service, id string) (*registry.Instance, error) {
	if err := v.authorize(service); err != nil {
		return nil, err
	}
	return v.state.Instance(service, id)
}

// Services yields the services, sorted by name.
func (v View) Services() iter.Seq[*catalog.Service] { return v.readable(v.state.Services()) }

// RemovedServices yields the services without instances that this node remembers; see
// [catalog.State.Tombstone].
func (v View) RemovedServices() iter.Seq[*catalog.Service] { return v.readable(v.state.Tombstones()) }

func (v View) readable(services iter.Seq[*catalog.Service]) iter.Seq[*catalog.Service] {
	return func(yield func(*catalog.Service) bool) {
		for s := range services {
			if v.mayRead(s.Name()) && !yield(s) {
				return
			}
		}
	}
}

func (v View) mayRead(service string) bool    { return v.node.mayList(v.caller, service) }
func (v View) authorize(service string) error { return v.node.authorize(v.caller, auth.Read, service) }
