package timeline

import (
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/internal/prose"
	"github.com/musterhq/muster/store/history"
)

// A machine counts as failed if instances of at least machineFailureServices services at its
// address became unhealthy within machineFailureWindow.
const (
	machineFailureServices = 3
	machineFailureWindow   = 30 * time.Second
)

// machineFailure has the groups that were lost at one address at about the same time.
type machineFailure struct {
	groups []*group
	losses []*history.Transition
}

// extractMachineFailures returns an event for each failed machine, and the groups that belong to
// none.
func extractMachineFailures(groups []*group) (events []event, others []*group) {
	var failures []*machineFailure
	latest := map[string]*machineFailure{} // by address
	for _, g := range groups {
		if !g.suggestsMachineFailure() {
			continue
		}
		address := g.first().Address
		f := latest[address]
		if f == nil || timeOf(g.first()).Sub(timeOf(f.losses[0])).Abs() > machineFailureWindow {
			f = new(machineFailure)
			latest[address] = f
			failures = append(failures, f)
		}
		f.groups = append(f.groups, g)
		f.losses = append(f.losses, g.main...)
	}

	isMerged := map[*group]bool{}
	for _, f := range failures {
		if len(distinct(f.losses, serviceOf)) < machineFailureServices {
			continue
		}
		events = append(events, f.event())
		for _, g := range f.groups {
			isMerged[g] = true
		}
	}
	return events, slices.DeleteFunc(groups, func(g *group) bool { return isMerged[g] })
}

// suggestsMachineFailure reports whether the group's instances have one address, and each became
// unhealthy once. Instances that flap, or that report their own failure, are on a running machine.
func (g *group) suggestsMachineFailure() bool {
	isFailure := g.action == lostHeartbeats || g.action == turnedUnhealthy
	if !isFailure || g.first().Cause.Code == history.CauseReported {
		return false
	}
	isRepeated := len(g.main) > len(distinct(g.main, idOf))
	return !isRepeated && len(distinct(g.main, addressOf)) == 1
}

func (f *machineFailure) event() event {
	var all []*history.Transition
	for _, g := range f.groups {
		all = append(all, g.all...)
	}
	slices.SortStableFunc(all, func(a, b *history.Transition) int { return timeOf(a).Compare(timeOf(b)) })
	kind, count := kindOf(f.losses, all)
	return event{
		kind:    kind,
		begin:   timeOf(all[0]),
		end:     timeOf(all[len(all)-1]),
		count:   count,
		records: asRecords(all),
		message: f.message,
	}
}

func (f *machineFailure) message() string {
	services := prose.List(distinct(f.losses, serviceOf))
	instances := distinct(f.losses, func(t *history.Transition) string { return t.Service + "/" + t.ID })
	text := fmt.Sprintf("%d instances at %s became unhealthy: %s", len(instances), f.losses[0].Address, services)
	if reasons := distinct(f.losses, details); len(reasons) == 1 {
		text += prose.InParentheses(reasons[0])
	}
	back := 0
	for _, g := range f.groups {
		back += len(g.recovered)
	}
	if back > 0 {
		text += fmt.Sprintf("; %d came back", back)
	}
	return text
}
