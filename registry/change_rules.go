package registry

import (
	"cmp"
	"fmt"
	"slices"
)

// Revision holds the index and time of a change. Both [Registry] and the Muster server modify
// instances through its methods, which ensures that they apply the same rules. Applications do not
// normally need this type.
//
// Each method returns the next version of an instance, or old itself if nothing changed. The
// methods do not modify old and do not validate their arguments. [Instance.ModifyIndex] advances
// only for changes that are visible to watchers.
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

// ReportHealth applies a health report as described in [Registry.ReportHealth]. It returns
// [ErrCheckNotFound] if the named check does not exist.
//
// A report for a check also restarts that check's TTL. A report for the instance itself records the
// reporter's registration ID, given by the by argument, in [Instance.ReportedBy].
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

// SetCheckResult copies the result in c to the instance's check of the same name and restarts that
// check's TTL. The fields of c that define the check are ignored. SetCheckResult returns
// [ErrCheckNotFound] if there is no such check.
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

// SetMaintenance enables or disables the instance's own maintenance mode, which is separate from
// that of its host. m.Reason is ignored unless m.Enabled is true.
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

// SetExpired marks the instance's lease as expired or, if expired is false, starts a new lease. A
// new lease is visible to watchers only if the previous one had expired.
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

// MarkModified makes the change from old to next visible to watchers by updating next's
// ModifyIndex, status and timestamps. For a new instance, old is nil.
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
