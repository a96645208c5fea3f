package fsm

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// leaseRestore carries the instances with a live lease through a restore. Their heartbeats are
// newer evidence than any backup, so they stay as they are. Their hosts keep their record and their
// maintenance, because both decide whether an instance is in discovery. A split that gives one of
// them no calls stays too, because it is how an operator stops a bad version.
//
// If a service has leases now, its processes are known to this registry. Its other leases in the
// backup have then probably ended, so they are restored as expired, and a heartbeat revives them.
// A service without leases gets those of the backup as they were, because after the loss of all
// nodes its processes have yet to find the new cluster.
type leaseRestore struct {
	live *catalog.State
	at   registry.Revision

	services  map[string]bool // that have leases now, expired or not
	hosts     map[string]bool // of the instances that stay
	consulIDs map[string]bool // of those instances; two services can't share one

	stopped map[string]bool // services whose split gives no calls to an instance that stays

	// incarnations has the lowest incarnation of the instances that stay at an address and port.
	incarnations map[endpoint]uint64

	onLiveHosts []*registry.Instance // of the backup; they are stored after their hosts
}

type endpoint struct {
	service, address string
	port             int
}

func endpointOf(i *registry.Instance) endpoint { return endpoint{i.Service, i.Address, i.Port} }

func newLeaseRestore(t *txn) *leaseRestore {
	r := &leaseRestore{
		live:         t.state.Registry,
		at:           t.revision(),
		services:     map[string]bool{},
		hosts:        map[string]bool{},
		consulIDs:    map[string]bool{},
		stopped:      map[string]bool{},
		incarnations: map[endpoint]uint64{},
	}
	if !t.follows(2) { // In command version 1, a restore keeps no instance.
		r.live = catalog.NewState()
	}
	for i := range r.leased {
		if i.Service != registry.HostService {
			r.services[i.Service] = true
		}
		if !hasLiveLease(i) {
			continue
		}
		r.hosts[i.Address] = true
		r.hosts[consulhost.Of(i)] = true
		r.incarnations[endpointOf(i)] = min(i.Incarnation, cmp.Or(r.incarnations[endpointOf(i)], i.Incarnation))
		if hasConsulID(i) {
			r.consulIDs[i.ID] = true
		}
		if p := r.live.Policy(i.Service); p != nil && p.Split.Share(i.Version()) == 0 {
			r.stopped[i.Service] = true
		}
	}
	return r
}

// leased yields the live instances that have a lease or a TTL check, expired or not.
func (r *leaseRestore) leased(yield func(*registry.Instance) bool) {
	hasTTL := func(c registry.Check) bool { return c.TTL > 0 }
	for service := range r.live.Services() {
		if service.Leases() == 0 && service.Checked() == 0 {
			continue
		}
		for i := range service.Instances() {
			if (i.Lease != nil || slices.ContainsFunc(i.Checks, hasTTL)) && !yield(i) {
				return
			}
		}
	}
}

// hasLiveLease reports whether the heartbeats of an instance arrive. Without a lease, the reports
// of a TTL check are its heartbeats.
func hasLiveLease(i *registry.Instance) bool {
	if i.Lease != nil {
		return !i.Expired
	}
	isReported := func(c registry.Check) bool { return c.TTL > 0 && c.Reason != registry.ReasonTTLExpired }
	return slices.ContainsFunc(i.Checks, isReported)
}

func hasConsulID(i *registry.Instance) bool {
	return i.Consul != nil && i.Service != registry.HostService
}

// replaces reports whether a live instance stays in the place of an instance of the backup.
func (r *leaseRestore) replaces(saved *registry.Instance) bool {
	if hasConsulID(saved) && r.consulIDs[saved.ID] {
		return true
	}
	live, err := r.live.Instance(saved.Service, saved.ID)
	return err == nil && hasLiveLease(live)
}

// add stores an instance of the backup that no live instance replaces.
func (r *leaseRestore) add(restored *catalog.Txn, saved *registry.Instance) {
	if live := r.incarnations[endpointOf(saved)]; live > 0 {
		// The newest entry of a port decides its version, and the live process has the port now.
		saved.Incarnation = live - 1
	}
	if r.services[saved.Service] {
		saved = r.expire(saved)
	}
	isOnLiveHost := r.hosts[saved.Address] || r.hosts[consulhost.Of(saved)]
	if isOnLiveHost && saved.Service != registry.HostService {
		r.onLiveHosts = append(r.onLiveHosts, saved)
	} else {
		restored.Restore(saved)
	}
}

func (r *leaseRestore) expire(i *registry.Instance) *registry.Instance {
	if i.Lease != nil {
		return r.at.SetExpired(i, true)
	}
	for _, c := range i.Checks {
		expiry := operation.ExpireLease{Check: c.Name, Index: c.LeaseIndex}
		i, _ = expiry.Next(i, r.at) // It can't fail, and ignores a check without a running TTL.
	}
	return i
}

// hostMaintenances returns the maintenances after the restore.
func (r *leaseRestore) hostMaintenances(backup *catalog.State) (all []catalog.HostMaintenance) {
	for m := range r.live.HostMaintenances() {
		if r.hosts[m.Host] {
			all = append(all, *m)
		}
	}
	for m := range backup.HostMaintenances() {
		if !r.hosts[m.Host] {
			all = append(all, *m)
		}
	}
	return all
}

// keepLive adds the live instances. The restored state must have its host maintenances already.
func (r *leaseRestore) keepLive(restored *catalog.Txn) {
	if hosts := r.live.Service(registry.HostService); hosts != nil {
		for record := range hosts.Instances() {
			if r.hosts[consulhost.Of(record)] {
				kept := *record
				kept.ModifyIndex = r.at.Index
				restored.Restore(&kept)
			}
		}
	}
	for i := range r.leased {
		if hasLiveLease(i) && i.Service != registry.HostService {
			restored.RestoreOnItsHost(i, r.at)
		}
	}
	for _, i := range r.onLiveHosts {
		restored.RestoreOnItsHost(i, r.at)
	}
}

// keepSplits copies the splits that stop a live instance into the restored policies.
func (r *leaseRestore) keepSplits(restored *catalog.Txn) error {
	for live := range r.live.Policies() {
		if !r.stopped[live.Service] {
			continue
		}
		next := copyOfPolicy(restored, live.Service, r.at.Index)
		next.Split = live.Split
		next.SplitSince = live.SplitSince
		next.AutoRollout = nil // A service can't have both.
		next.Rollouts = nil
		if err := restored.SetPolicy(r.at.Index, live.Service, next); err != nil {
			return err
		}
	}
	return nil
}
