package registry

// Lease requires a client to send heartbeats for its instance. If none arrives for the TTL, the lease expires and the
// instance becomes unhealthy.
//
// Heartbeats are not operations, and this package does not measure time. Package health/lease does, and proposes the
// operations in this file. Each names its lease by [Instance.LeaseIndex]. It has no effect if the instance has another
// lease by now, so it may be applied late or twice.
type Lease struct {
	TTL             Duration `json:"ttl" bexpr:"ttl"`
	DeregisterAfter Duration `json:"deregister_after,omitempty" bexpr:"deregister_after"` // after the expiry; 0 means never

	// ExpiredAt is when the registry recorded the expiry, or 0 unless [Instance.Expired]. The registry sets it.
	ExpiredAt Time `json:"expired_at,omitempty" bexpr:"-"`
}

func (l *Lease) validate() error {
	if l == nil {
		return nil
	}
	err := validateRange("lease.ttl", l.TTL, Duration(MinLeaseTTL), Duration(MaxLeaseTTL))
	if err != nil || l.DeregisterAfter == 0 {
		return err
	}
	lowest, highest := Duration(MinDeregisterAfter), Duration(MaxDeregisterAfter)
	return validateRange("lease.deregister_after", l.DeregisterAfter, lowest, highest)
}

// LeaseName identifies a lease.
type LeaseName struct {
	Service, ID string
	Index       uint64 // [Instance.LeaseIndex]
}

// Target returns the instance that has the lease.
func (l LeaseName) Target() (service, id string) { return l.Service, l.ID }

// Validate returns nil: only the registry itself proposes operations on leases.
func (l LeaseName) Validate() error { return nil }

// isLeaseOf reports whether an instance still has this lease.
func (l LeaseName) isLeaseOf(i *Instance) bool {
	return i != nil && i.Lease != nil && i.LeaseIndex == l.Index
}

// ExpireLease makes an instance unhealthy because no heartbeat arrived in time.
type ExpireLease struct {
	LeaseName
	Cause Cause
}

func (e ExpireLease) next(old *Instance, index uint64) (*Instance, error) {
	if !e.isLeaseOf(old) || old.Expired {
		return old, nil
	}
	i := *old
	i.Expired = true
	i.ModifyIndex = index
	i.updateStatus()
	return &i, nil
}

// ReviveLease replaces an expired lease after a late heartbeat.
type ReviveLease struct {
	LeaseName
	Cause Cause
}

func (r ReviveLease) next(old *Instance, index uint64) (*Instance, error) {
	if !r.isLeaseOf(old) || !old.Expired {
		return old, nil
	}
	return old.withNewLease(index), nil
}

// DeregisterExpired deregisters an instance whose lease expired [Lease.DeregisterAfter] ago.
type DeregisterExpired struct {
	LeaseName
	Cause Cause
}

func (d DeregisterExpired) next(old *Instance, _ uint64) (*Instance, error) {
	if !d.isLeaseOf(old) || !old.Expired {
		return old, nil
	}
	return nil, nil
}

// withNewLease returns the instance with a lease that starts at an index. Watchers see this only if the old lease had
// expired.
func (i *Instance) withNewLease(index uint64) *Instance {
	if i.Lease == nil {
		return i
	}
	next := *i
	next.LeaseIndex = index
	if i.Expired {
		next.Expired = false
		next.ModifyIndex = index
		next.updateStatus()
	}
	return &next
}
