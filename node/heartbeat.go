package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

// Heartbeat renews leases through the leader, and stores the call reports of the request. After an
// error some leases may have been renewed. Retrying the request is harmless. If the caller may not
// write one of the services, nothing is renewed, and the error is an [operation.Error] with the
// position of that heartbeat.
func (n *Node) Heartbeat(ctx context.Context, caller Caller, r api.HeartbeatRequest) (api.HeartbeatResponse, error) {
	if err := n.authorizeHeartbeats(caller, r.Instances); err != nil {
		return api.HeartbeatResponse{}, err
	}
	if err := validateHeartbeats(r); err != nil {
		return api.HeartbeatResponse{}, err
	}
	if err := n.usable(); err != nil { // also without heartbeats, because the leader would never read the reports
		return api.HeartbeatResponse{}, err
	}

	response := api.HeartbeatResponse{Missing: []api.InstanceName{}, Mismatched: []api.InstanceName{}}
	if len(r.Instances) > 0 {
		var err error
		response, err = n.renew(ctx, caller, r.Instances)
		if err != nil {
			return api.HeartbeatResponse{}, err
		}
	}

	// Reports are stored last. The caller may retry a failed request, and its reports would then
	// count twice. A report that lacks a permission is dropped without an error, because refusing
	// the request would also lose its heartbeats and its other reports.
	reports := slices.DeleteFunc(slices.Clone(r.Calls), func(report api.CallReport) bool {
		return !n.allows(caller, auth.Read, report.To)
	})
	n.callMonitor.Count(reports, n.state())
	reports = slices.DeleteFunc(reports, func(report api.CallReport) bool { return !n.mayCallAs(caller, report.From) })
	// A token counts as one client, so it can't store more reports by sending them from many
	// addresses.
	client := cmp.Or(caller.owner(), caller.Address)
	n.callMonitor.Report(client, reports, n.state().Len())
	if r.Listener != nil {
		n.reportListener(caller, *r.Listener)
	}
	if len(r.Calls) > 0 || r.Listener != nil {
		response.NextReport = registry.Duration(n.callMonitor.NextReport(n.state().Len()))
	}
	return response, nil
}

// authorizeHeartbeats checks the permission for each heartbeat, but the credentials only once,
// because a request can have 10,000 heartbeats.
func (n *Node) authorizeHeartbeats(caller Caller, heartbeats []api.Heartbeat) error {
	for position, h := range heartbeats {
		if !n.allows(caller, auth.Write, h.Service) {
			return &operation.Error{Position: position, Err: n.authorize(caller, auth.Write, h.Service)}
		}
	}
	return n.authorizeAny(caller)
}

// HeartbeatOne renews the lease of one instance. Unlike [Node.Heartbeat], it returns an error of
// package registry if the instance is missing or superseded.
func (n *Node) HeartbeatOne(ctx context.Context, caller Caller, h api.Heartbeat) error {
	if err := n.authorize(caller, auth.Write, h.Service); err != nil {
		return err
	}
	if err := validateHeartbeat(h); err != nil {
		return err
	}
	if err := n.usable(); err != nil {
		return err
	}
	response, err := n.renew(ctx, caller, []api.Heartbeat{h})
	switch {
	case err != nil:
		return err
	case len(response.Superseded) > 0:
		return fmt.Errorf("%w: stop sending heartbeats for instance %q of service %q",
			registry.ErrSuperseded, h.ID, h.Service)
	case len(response.Missing) > 0:
		// The leader does not know the instance. This node may still have it in an older state.
		if _, err := n.state().Instance(h.Service, h.ID); err != nil {
			return err
		}
		return fmt.Errorf("%w: %q in service %q", registry.ErrInstanceNotFound, h.ID, h.Service)
	}
	return nil
}

func (n *Node) renew(
	ctx context.Context, caller Caller, heartbeats []api.Heartbeat,
) (response api.HeartbeatResponse, err error) {
	if err := n.confirmToken(ctx, caller); err != nil {
		return response, err
	}
	if caller.Pause > 0 {
		delayHeartbeat(ctx, caller, n.shortestTTL(heartbeats))
	}
	err = n.limits.heartbeats.toLeader(ctx, caller, len(heartbeats), func() (err error) {
		response, err = n.heartbeats.Send(ctx, heartbeats)
		return err
	})
	return response, err
}

// renewCheck sends a write as a heartbeat if the write only repeats the result of a TTL check. If
// renewCheck returns neither true nor an error, the write must be committed as usual.
func (n *Node) renewCheck(
	ctx context.Context, caller Caller, w fsm.Write,
) (result WriteResult, renewed bool, err error) {
	if len(w.Operations) > 1 || w.Key != "" {
		return result, false, nil
	}
	report, ok := w.Operations[0].(operation.ReportHealth)
	if !ok || report.Check == "" {
		return result, false, nil
	}

	state := n.state()
	i, _ := state.Instance(report.Target())
	if i == nil {
		return result, false, nil
	}
	check := i.Check(report.Check)
	if check == nil || check.TTL == 0 {
		return result, false, nil
	}
	stored := registry.Report{Status: check.Status, Output: check.Output}
	if stored != report.Report || check.Reason == registry.ReasonTTLExpired {
		return result, false, nil
	}

	delayHeartbeat(ctx, caller, time.Duration(check.TTL))
	err = n.limits.heartbeats.toLeader(ctx, caller, 1, func() (err error) {
		renewed, err = n.heartbeats.SendReport(ctx, report)
		return err
	})
	if errors.Is(err, fault.ErrNoLeader) {
		err = nil // Commit the write instead: a write waits longer for an election than a heartbeat does.
	}
	return WriteResult{Index: state.Index(), Results: []operation.Result{{Instance: i}}}, renewed, err
}

func validateHeartbeats(r api.HeartbeatRequest) error {
	count := len(r.Instances)
	hasReports := len(r.Calls) > 0 || r.Listener != nil
	empty := count == 0 && !hasReports
	if empty || count > api.MaxHeartbeats {
		return invalid("instances", "must have 1 to %d elements, not %d", api.MaxHeartbeats, count)
	}
	for position, h := range r.Instances {
		if err, ok := errors.AsType[*registry.InvalidError](validateHeartbeat(h)); ok {
			return invalid(fmt.Sprintf("instances[%d].%s", position, err.Field), "%s", err.Reason)
		}
	}
	if err := callreport.Validate(r.Calls); err != nil {
		return err
	}
	return callreport.ValidateListener(r.Listener)
}

// validateHeartbeat returns nil or a [registry.InvalidError].
func validateHeartbeat(h api.Heartbeat) error {
	switch {
	case !registry.ValidName(h.Service):
		return invalid("service", "%q is not a valid name", h.Service)
	case !registry.ValidName(h.ID):
		return invalid("id", "%q is not a valid name", h.ID)
	case len(h.Digest) > api.MaxDigest:
		return invalid("digest", "must be at most %d characters; use the %s header from the registration response",
			api.MaxDigest, api.HeaderDigest)
	}
	return registry.ValidateRegistrationID(h.RegistrationID)
}

// leaseCluster implements [lease.Cluster].
type leaseCluster struct {
	Log
	Peers
	node *Node
}

// ReadyTerm returns [Node.LeaderTerm].
func (c leaseCluster) ReadyTerm() uint64 { return c.node.LeaderTerm() }
