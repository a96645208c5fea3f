package registry

import (
	"cmp"
	"fmt"
	"slices"
)

// Revision is the index and the time of a change. Applications that only use a registry do not need it. A [Registry]
// and the Muster server both change instances with its methods, so that they follow the same rules.
//
// Each method returns the next version of an instance, or old itself if nothing changes. It neither modifies old nor
// validates its arguments. [Instance.ModifyIndex] changes only if watchers must see the change.
type Revision struct {
	Index uint64
	Time  Time
}

// Register applies the rules of [Registry.Register] to a normalized instance. Old is nil if the instance is new.
// The error is [ErrSuperseded].
//
// Every registration starts a new lease, and restarts the TTLs of checks. If the old lease has expired, the report
// and the results of checks are dropped.
func (r Revision) Register(old *Instance, i Instance) (*Instance, error) {
	if err := i.setRegistrationIDs(old); err != nil {
		return nil, err
	}
	if old != nil && !old.Expired && old.RegistrationID == i.RegistrationID && old.SameDocument(&i) {
		if old.DisplayName != i.DisplayName { // Tools that compare what they read with what they want would otherwise register again.
			old = new(*old)
			old.DisplayName = i.DisplayName
		}
		return r.restartTTLs(r.SetExpired(old, false), &i), nil
	}

	i.Checks = slices.Clone(i.Checks) // The only part that is changed below.
	i.CreateIndex, i.Incarnation = r.Index, r.Index
	i.Reported, i.Maintenance = Report{}, Maintenance{}
	i.Expired, i.LeaseIndex, i.HostFailure = false, 0, ""
	if i.Lease != nil {
		i.LeaseIndex = r.Index
	}
	if old != nil {
		i.CreateIndex, i.Maintenance, i.MaintenanceBy = old.CreateIndex, old.Maintenance, old.MaintenanceBy
	}
	sameEndpoint := old != nil && !old.Expired && old.Address == i.Address && old.Port == i.Port
	if sameEndpoint {
		i.Reported = old.Reported
	}
	for n := range i.Checks {
		c := &i.Checks[n]
		keepsTimer := c.keepsTimer()
		var before *Check
		if old != nil {
			before = old.Check(c.Name)
		}
		switch {
		case before != nil && c.Consul != nil && before.Type == c.Type && !c.isStatic(),
			before != nil && c.Consul == nil && sameEndpoint && before.SameDefinition(*c):
			c.setResult(before.result())
		case c.Consul == nil:
			c.setResult(checkResult{status: Unknown})
		default:
			c.setResult(checkResult{status: c.Status, output: c.Output})
		}
		// A check that stays unhealthy keeps its wait for the deregistration.
		if c.LeaseIndex == 0 || (!keepsTimer && !c.AwaitsDeregistration()) {
			c.LeaseIndex = r.leaseIndexOf(c)
		}
	}
	r.MarkModified(old, &i)
	return &i, nil
}

// leaseIndexOf returns the [Check.LeaseIndex] of a check whose time begins now.
func (r Revision) leaseIndexOf(c *Check) uint64 {
	if c.TTL == 0 && c.DeregisterAfter == 0 {
		return 0
	}
	return r.Index
}

// restartTTLs restarts the running TTLs of the checks that a repeated registration has. Watchers do not see that.
func (r Revision) restartTTLs(old, registration *Instance) *Instance {
	restarts := func(c Check) bool { return c.AwaitsReport() && !registration.Check(c.Name).keepsTimer() }
	if !slices.ContainsFunc(old.Checks, restarts) {
		return old
	}
	next := *old
	next.Checks = slices.Clone(old.Checks)
	for n, c := range next.Checks {
		if restarts(c) {
			next.Checks[n].LeaseIndex = r.Index
		}
	}
	return &next
}

// ReportHealth applies the rules of [Registry.ReportHealth]. For a check it also sets [Check.Preserved], and restarts
// the TTL. The error is [ErrCheckNotFound].
func (r Revision) ReportHealth(old *Instance, check string, report Report, preserved bool) (*Instance, error) {
	if check != "" {
		return r.setCheckResult(old, check, checkResult{status: report.Status, output: report.Output, preserved: preserved})
	}
	if report == old.Reported {
		return old, nil
	}
	next := *old
	next.Reported = report
	if report.Status != old.Reported.Status {
		r.MarkModified(old, &next)
	}
	return &next, nil
}

func (r Revision) setCheckResult(old *Instance, check string, result checkResult) (*Instance, error) {
	n := old.checkIndex(check)
	if n < 0 {
		return nil, fmt.Errorf("%w: %q of instance %q of service %q", ErrCheckNotFound, check, old.ID, old.Service)
	}
	before := old.Checks[n].result()
	visible := before.status != result.status || before.preserved != result.preserved
	if !visible {
		result.changedAt = before.changedAt
	}
	if result.leaseIndex = before.leaseIndex; before.status != result.status || old.Checks[n].AwaitsReport() {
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

// SetMaintenance starts or ends the instance's own maintenance. It ignores the reason unless m is enabled.
func (r Revision) SetMaintenance(old *Instance, m Maintenance) *Instance {
	if m.Host = ""; !m.Enabled {
		m.Reason = ""
	}
	if old.Maintenance == m || (!m.Enabled && old.Maintenance.Host != "") {
		return old
	}
	next := *old
	next.Maintenance, next.MaintenanceBy = m, ""
	r.MarkModified(old, &next)
	return &next
}

// SetExpired lets the lease expire, or starts a new one. Watchers see a new lease only if the old one had expired.
func (r Revision) SetExpired(old *Instance, expired bool) *Instance {
	if old.Lease == nil || (old.Expired && expired) {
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

// updateTimes sets the times of a new version of an instance. The old version is nil if the instance was created.
func (i *Instance) updateTimes(old *Instance, now Time) {
	i.StatusSince = now
	if old != nil && old.Status == i.Status && old.Maintenance.Enabled == i.Maintenance.Enabled {
		i.StatusSince = old.StatusSince
	}
	if i.Lease != nil && i.Expired != (i.Lease.ExpiredAt != 0) {
		lease := *i.Lease // The versions share it.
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
