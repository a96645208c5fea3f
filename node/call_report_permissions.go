package node

import (
	"context"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/node/calls"
	"github.com/musterhq/muster/node/condition"
	"github.com/musterhq/muster/registry"
)

// mayCallAs reports whether a caller's reports may be shown under a name, which must not be that of
// another service. Rollouts and incidents count the reports anyway, because they ignore the name.
func (n *Node) mayCallAs(caller Caller, name string) bool {
	mayPose := n.allows(caller, auth.Write, name) || n.allows(caller, auth.UseIdentity, name)
	return mayPose || n.state().Service(name) == nil
}

// Calls returns the calls from and to a service that clients have reported to any node, or all
// calls if the name is empty. The window is at most [callreport.Window], and is extended if clients
// report too rarely for it. Calls needs neither a leader nor a recent state.
//
// It shows only the pairs that [Node.maySeeCall] allows.
// The totals of a service name no caller, so they need only the permission to read it.
func (n *Node) Calls(ctx context.Context, caller Caller, service string, window time.Duration) (api.CallList, error) {
	if err := n.authorizeList(caller, service); err != nil {
		return api.CallList{}, err
	}
	if err := caller.Reserve(nil, reportMemory); err != nil {
		return api.CallList{}, err
	}
	if window > callreport.Window {
		return api.CallList{}, invalid(api.ParamWindow,
			"must be at most %s, because older reports are not retained", registry.Duration(callreport.Window))
	}

	state := n.state()
	window = max(window, n.callMonitor.ShortestWindow(state.Len()))
	list := n.callMonitor.Calls(ctx, service, window, condition.InRotation(state))

	list.Calls = slices.DeleteFunc(list.Calls, func(c api.CallSummary) bool {
		return !n.maySeeCall(caller, c.From, c.To)
	})
	for position, c := range list.Calls {
		list.Calls[position].Access = verdictFor(state.Policy(c.To).AccessRules(), c.Identities)
	}
	list.Services = slices.DeleteFunc(list.Services, func(s api.ServiceCalls) bool {
		return !n.mayList(caller.withoutPublic(), s.Service)
	})
	return list, nil
}

// CallSeries returns the calls to each of 1 to [calls.MaxSeries] services over time. Like
// [Node.Calls], it counts a call only if the caller may see it, and needs neither a leader nor the
// state.
func (n *Node) CallSeries(ctx context.Context, caller Caller, services []string) (api.CallSeries, error) {
	if len(services) == 0 || len(services) > calls.MaxSeries {
		return api.CallSeries{}, invalid(api.ParamService,
			"must name between 1 and %d services, got %d", calls.MaxSeries, len(services))
	}
	for _, service := range services {
		if !registry.ValidName(service) {
			return api.CallSeries{}, invalid(api.ParamService, "%q is not a valid name", service)
		}
		if err := n.authorize(caller, auth.Read, service); err != nil {
			return api.CallSeries{}, err
		}
	}
	if err := n.authorizeAny(caller); err != nil {
		return api.CallSeries{}, err
	}
	if err := caller.Reserve(nil, reportMemory); err != nil {
		return api.CallSeries{}, err
	}

	visible := func(from, to string) bool { return n.maySeeCall(caller, from, to) }
	return n.callMonitor.Series(ctx, services, visible)
}

// Watchers returns the open watches of a service on all nodes. The service may have no instances.
// An application is usually named after its service, so the list has only names that
// [Node.maySeeCall] allows.
func (n *Node) Watchers(ctx context.Context, caller Caller, service string) (api.WatcherList, error) {
	if err := n.authorize(caller, auth.Read, service); err != nil {
		return api.WatcherList{}, err
	}
	if err := n.authorizeAny(caller); err != nil {
		return api.WatcherList{}, err
	}
	if err := caller.Reserve(nil, reportMemory); err != nil {
		return api.WatcherList{}, err
	}

	list := n.callMonitor.Watchers(ctx, service)
	list.Watchers = slices.DeleteFunc(list.Watchers, func(w api.WatcherCount) bool {
		return !n.maySeeCall(caller, w.Name, service)
	})
	return list, nil
}
