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

	isLive := old != nil && !old.Expired
	sameProcess := isLive && old.RegistrationID == i.RegistrationID
	if sameProcess && old.SameDocument(&i) {
		// The new spelling is stored, although watchers do not see it. Otherwise a tool that compares what it reads
		// with what it wants would register again and again.
		if old.DisplayName != i.DisplayName {
			old = new(*old)
			old.DisplayName = i.DisplayName
		}
		return r.restartTTLs(r.SetExpired(old, false), &i), nil
	}

	i.CreateIndex = r.Index
	i.Incarnation = r.Index
	i.Reported = Report{}
	i.Maintenance = Maintenance{}
	i.Expired = false
	i.LeaseIndex = 0
	i.HostFailure = ""
	if i.Lease != nil {
		i.LeaseIndex = r.Index
	}
	if old != nil {
		i.CreateIndex = old.CreateIndex
		i.Maintenance = old.Maintenance
		i.MaintenanceBy = old.MaintenanceBy
	}
	sameEndpoint := isLive && old.Address == i.Address && old.Port == i.Port
	if sameEndpoint {
		i.Reported = old.Reported
	}

	i.Checks = slices.Clone(i.Checks) // The caller shares the list, and the loop changes its elements.
	for n := range i.Checks {
		var before *Check
		if old != nil {
			before = old.Check(i.Checks[n].Name)
		}
		r.registerCheck(&i.Checks[n], before, sameEndpoint)
	}
	r.MarkModified(old, &i)
	return &i, nil
}

// registerCheck sets the result and the timer of a check in a registration. Before is the stored check with the same
// name, or nil.
func (r Revision) registerCheck(c, before *Check, sameEndpoint bool) {
	keepsTimer := c.keepsTimer() // It depends on the LeaseIndex of the registration, which setResult replaces.
	switch {
	case c.inheritsResult(before, sameEndpoint):
		c.setResult(before.result())
	case c.Consul == nil:
		c.setResult(checkResult{status: Unknown})
	default:
		c.setResult(checkResult{status: c.Status, output: c.Output})
	}

	// A check that stays unhealthy does not restart its wait for the deregistration.
	timerContinues := keepsTimer || c.AwaitsDeregistration()
	if c.LeaseIndex == 0 || !timerContinues {
		c.LeaseIndex = r.leaseIndexOf(c)
	}
}

// inheritsResult reports whether a check in a registration takes the result of the stored check, which may be nil.
func (c *Check) inheritsResult(before *Check, sameEndpoint bool) bool {
	switch {
	case before == nil:
		return false
	case c.Consul != nil:
		return before.Type == c.Type && !c.isStatic()
	default:
		return sameEndpoint && before.SameDefinition(*c)
	}
}

// leaseIndexOf returns the [Check.LeaseIndex] of a check whose timer starts now.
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
		result := checkResult{status: report.Status, output: report.Output, preserved: preserved}
		return r.setCheckResult(old, check, result)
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

// SetMaintenance starts or ends the instance's own maintenance. It ignores the reason unless m is enabled.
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

// SetExpired lets the lease expire, or starts a new one. Watchers see a new lease only if the old one had expired.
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

// updateTimes sets the times of a new version of an instance. The old version is nil if the instance was created.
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
