package registry

import (
	"context"
	"iter"
	"sync"
	"time"
)

// Registry is a service registry for one process. All methods are safe for concurrent use. Those that only read take no
// lock.
type Registry struct {
	mu      sync.Mutex // held by writers
	catalog *Catalog
}

// New returns an empty Registry.
func New() *Registry { return &Registry{catalog: NewCatalog(NewState())} }

// Register adds an instance, or replaces the one with the same service and ID. Missing fields get defaults; see
// [Instance.Normalize]. It returns the [Instance.ModifyIndex], which stays the same if nothing changes. The error is an
// [ErrInvalid].
func (r *Registry) Register(i Instance) (uint64, error) {
	result, err := r.apply(Register{Instance: i.Normalize()})
	if err != nil {
		return 0, err
	}
	return result.Instance.ModifyIndex, nil
}

// Deregister removes an instance. The error is [ErrInstanceNotFound] if the instance does not exist.
func (r *Registry) Deregister(service, id string) error {
	_, err := r.apply(Deregister{Service: service, ID: id})
	return err
}

// ReportHealth reports the health of an instance, or the result of the named check if check is not empty. The error is
// [ErrInstanceNotFound], [ErrCheckNotFound] or [ErrInvalid].
func (r *Registry) ReportHealth(service, id, check string, report Report) error {
	_, err := r.apply(ReportHealth{Service: service, ID: id, Check: check, Report: report.Normalize()})
	return err
}

// SetMaintenance takes an instance out of discovery without deregistering it, or puts it back. The error is
// [ErrInstanceNotFound] or [ErrInvalid]. A maintenance outlasts a deregistration by [DefaultMaintenanceRetention], and can
// be ended in this time.
func (r *Registry) SetMaintenance(service, id string, m Maintenance) error {
	_, err := r.apply(SetMaintenance{Service: service, ID: id, Maintenance: m})
	return err
}

// Discover returns the instances of a service that are healthy and not in maintenance, sorted by ID. The error is
// [ErrServiceNotFound], or [ErrNoHealthyInstances] if the service has other instances only. The instances share their
// tags, maps and checks with all readers: do not change these.
func (r *Registry) Discover(service string) ([]Instance, error) {
	s := r.State().Service(service)
	if s == nil {
		return nil, serviceNotFound(service)
	}
	instances := make([]Instance, 0, s.Healthy())
	var other *Instance
	for i := range s.Instances() {
		if i.Discoverable() {
			instances = append(instances, *i)
		} else {
			other = i
		}
	}
	if len(instances) == 0 {
		return nil, NoHealthyInstances(service, s.Len(), other)
	}
	return instances, nil
}

// Watch yields the current version of a service and then newer versions until ctx ends; see [Catalog.Watch].
func (r *Registry) Watch(ctx context.Context, service string) iter.Seq2[Snapshot, error] {
	return r.catalog.Watch(ctx, service)
}

// WatchAll yields the current State and then newer ones until ctx ends. A slow consumer skips states;
// [State.ChangedSince] returns what changed in between. A change that watchers do not see, such as a new output of a
// check, comes with the next one.
func (r *Registry) WatchAll(ctx context.Context) iter.Seq[*State] {
	return func(yield func(*State) bool) {
		sub := r.catalog.SubscribeAll()
		defer sub.Close()
		for ctx.Err() == nil {
			if !yield(r.State()) {
				return
			}
			select {
			case <-sub.C():
			case <-ctx.Done():
			}
		}
	}
}

// State returns the current State.
func (r *Registry) State() *State { return r.catalog.State() }

// apply applies an operation at the next index. If nothing changes, the index stays the same.
func (r *Registry) apply(op Operation) (Result, error) {
	if err := op.Validate(); err != nil {
		return Result{}, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	txn := r.State().Txn()
	txn.SetTime(time.Now())
	results, err := txn.Apply(r.State().Index()+1, op)
	if err != nil {
		return Result{}, err
	}
	if len(txn.changes) > 0 || len(txn.removed) > 0 {
		r.catalog.Publish(txn.Commit(), txn.Changed())
	}
	return results[0], nil
}
