package registry

import (
	"cmp"
	"fmt"
	"slices"
)

// Revision is the index and the time of a change. Applications that only use a registry do not need
// it. A [Registry] and the Muster server both change instances with its methods, so that they
// follow the same rules.
//
// Each method returns the next version of an instance, or old itself if nothing changes. It neither
// modifies old nor validates its arguments. [Instance.ModifyIndex] changes only if watchers must
// see the change.
type Revision struct {
	Index uint64
	Time  Time
}

// leaseIndexOf returns the [Check.LeaseIndex] of a check whose timer starts now.
func (r Revision) leaseIndexOf(c *Check) uint64 {
	if c.TTL == 0 && c.DeregisterAfter == 0 {
		return 0
	}
	return r.Index
}

// ReportHealth applies the rules of [Registry.ReportHealth]. For a check it also restarts the TTL.
// The parameter by becomes [Instance.ReportedBy]. The error is [ErrCheckNotFound].
func (r Revision) ReportHealth(old *Instance, check string, report Report, by string) (*Instance, error) {
	if check != "" {
		return r.SetCheckResult(old, &Check{Name: check, Status: report.Status, Output: report.Output})
	}
	if report == old.Reported && by == old.ReportedBy {
		return old, nil
	}
	next := *old
	next.Reported = report
	next.ReportedBy = by
	if report.Status != old.Reported.Status {
		r.MarkModified(old, &next)
	}
	return &next, nil
}

// SetCheckResult copies the result of c to the instance's check with the same name, and restarts the
// TTL. It ignores the definition of c. The error is [ErrCheckNotFound].
func (r Revision) SetCheckResult(old *Instance, c *Check) (*Instance, error) {
	n := old.checkIndex(c.Name)
	if n < 0 {
		return nil, fmt.Errorf("%w: %q of instance %q of service %q", ErrCheckNotFound, c.Name, old.ID, old.Service)
	}

	before, result := old.Checks[n].result(), c.result()
	visible := before.status != result.status || before.preserved != result.preserved
	result.changedAt = before.changedAt
	if visible {
		result.changedAt = 0
	}
	result.leaseIndex = before.leaseIndex
	if before.status != result.status || old.Checks[n].AwaitsReport() {
		result.leaseIndex = r.leaseIndexOf(&old.Checks[n])
	}
	if before == result {
		return old, nil
	}

	next := *old
	next.Checks = slices.Clone(old.Checks)
	next.Checks[n].setResult(result)
	if visible {
		r.MarkModified(old, &next)
	}
	return &next, nil
}

// SetMaintenance starts or ends the instance's own maintenance.
// It ignores the reason unless m is enabled.
func (r Revision) SetMaintenance(old *Instance, m Maintenance) *Instance {
	m.Host = ""
	if !m.Enabled {
		m.Reason = ""
	}
	// A maintenance that comes from the host can only be ended for the whole host.
	endsHostMaintenance := !m.Enabled && old.Maintenance.Host != ""
	if old.Maintenance == m || endsHostMaintenance {
		return old
	}
	next := *old
	next.Maintenance = m
	next.MaintenanceBy = ""
	r.MarkModified(old, &next)
	return &next
}

// SetExpired lets the lease expire, or starts a new one.
// Watchers see a new lease only if the old one had expired.
func (r Revision) SetExpired(old *Instance, expired bool) *Instance {
	alreadyExpired := old.Expired && expired
	if old.Lease == nil || alreadyExpired {
		return old
	}
	next := *old
	next.Expired = expired
	if !expired {
		next.LeaseIndex = r.Index
	}
	if expired != old.Expired {
		r.MarkModified(old, &next)
	}
	return &next
}

// MarkModified sets the index, the status and the times of a new version that watchers must see.
// Old is nil if the instance is new.
func (r Revision) MarkModified(old, next *Instance) {
	next.ModifyIndex = r.Index
	next.updateStatus()
	next.updateTimes(old, r.Time)
}

// updateTimes sets the times of a new version of an instance.
// The old version is nil if the instance was created.
func (i *Instance) updateTimes(old *Instance, now Time) {
	i.StatusSince = now
	sameStatus := old != nil && old.Status == i.Status
	if sameStatus && old.Maintenance.Enabled == i.Maintenance.Enabled {
		i.StatusSince = old.StatusSince
	}
	hasExpiryTime := i.Lease != nil && i.Lease.ExpiredAt != 0
	if i.Lease != nil && i.Expired != hasExpiryTime {
		lease := *i.Lease // The old version shares the lease, so change a copy.
		lease.ExpiredAt = 0
		if i.Expired {
			lease.ExpiredAt = now
		}
		i.Lease = &lease
	}
	// A check with a new status has no time yet.
	if slices.ContainsFunc(i.Checks, func(c Check) bool { return c.ChangedAt == 0 }) {
		i.Checks = slices.Clone(i.Checks)
		for n := range i.Checks {
			i.Checks[n].ChangedAt = cmp.Or(i.Checks[n].ChangedAt, now)
		}
	}
}
