package registry

import (
	"slices"
)

// Register returns the instance that results from registering i in place of old. For a new
// instance, old is nil. The caller must normalize i first. Register returns [ErrSuperseded] if a
// newer process has already taken over the instance.
//
// Registering starts a new lease and normally restarts the TTLs of the instance's checks. The
// instance keeps its health report and check results, with these exceptions:
//
//   - If the address or port changed, or if the old lease has expired, the report and the results
//     are discarded.
//   - If the target of a check changed, the result of that check is discarded.
//   - If a new process takes over the instance, a report sent by the old process is discarded.
//
// These exceptions do not apply to checks registered through Consul's API. Such a check normally
// keeps its result as long as its ID and type stay the same.
func (r Revision) Register(old *Instance, i Instance) (*Instance, error) {
	if err := i.setRegistrationIDs(old); err != nil {
		return nil, err
	}

	isLive := old != nil && !old.Expired
	sameProcess := isLive && old.RegistrationID == i.RegistrationID
	if sameProcess && old.SameRegistration(&i) {
		// The new spelling is stored, although watchers do not see it. Otherwise a tool that
		// compares what it reads with what it wants would register again and again.
		if old.DisplayName != i.DisplayName {
			old = new(*old)
			old.DisplayName = i.DisplayName
		}
		return r.restartTTLs(r.SetExpired(old, false), &i), nil
	}

	i.CreateIndex = r.Index
	i.Incarnation = r.Index
	i.Reported = Report{}
	i.ReportedBy = ""
	i.Maintenance = Maintenance{}
	i.Expired = false
	i.LeaseIndex = 0
	i.FailingHostCheck = ""
	if i.Lease != nil {
		i.LeaseIndex = r.Index
	}
	if old != nil {
		i.CreateIndex = old.CreateIndex
		i.Maintenance = old.Maintenance
		i.MaintenanceBy = old.MaintenanceBy
	}
	sameEndpoint := isLive && old.Address == i.Address && old.Port == i.Port
	if sameEndpoint && !i.Supersedes(old.ReportedBy) {
		i.Reported = old.Reported
		i.ReportedBy = old.ReportedBy
	}

	i.Checks = slices.Clone(i.Checks) // The caller shares the list, and the loop changes its elements.
	for n := range i.Checks {
		c := &i.Checks[n]
		var before *Check
		if old != nil && c.mayInheritResult(sameEndpoint) {
			before = i.previousCheck(old, c)
		}
		r.registerCheck(c, before)
	}
	r.MarkModified(old, &i)
	return &i, nil
}

// RegisterReport adds the report of the registering process to next, which [Revision.Register] has
// returned in place of old. The two count as one change.
func (r Revision) RegisterReport(old, next *Instance, report Report) *Instance {
	reported, _ := r.ReportHealth(next, "", report, next.RegistrationID) // Only a missing check is an error.
	if reported.Status != next.Status {
		reported.updateTimes(old, r.Time) // Nobody has seen the status in between.
	}
	return reported
}

// registerCheck sets the result and the timer of a check in a registration. Before is the stored
// check whose result it takes, or nil.
func (r Revision) registerCheck(c, before *Check) {
	keepsTimer := c.keepsTimer() // It depends on the LeaseIndex of the registration, which setResult replaces.
	switch {
	case before != nil:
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

// mayInheritResult reports whether a check in a registration takes the result of a stored check
// with the same target.
func (c *Check) mayInheritResult(sameEndpoint bool) bool {
	if c.Consul != nil {
		return !c.isStatic()
	}
	return sameEndpoint
}

// restartTTLs restarts the running TTLs of the checks that a repeated registration has.
// Watchers do not see that.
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
