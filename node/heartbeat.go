package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/operation"
)

// Heartbeat renews leases through the leader, and stores the call reports of the request. After an error some leases
// may have been renewed. Retrying the request is harmless. If the caller may not write one of the services, nothing is
// renewed, and the error is an [operation.Error] with the position of that heartbeat.
func (n *Node) Heartbeat(ctx context.Context, caller Caller, r api.HeartbeatRequest) (api.HeartbeatResponse, error) {
	response := api.HeartbeatResponse{Missing: []api.InstanceName{}, Differs: []api.InstanceName{}}
	err := cmp.Or(n.authorizeHeartbeats(caller, r.Instances), validateHeartbeats(r))
	if err == nil && len(r.Instances) > 0 {
		response, err = n.renew(ctx, caller, r.Instances)
	}
	if err != nil {
		return api.HeartbeatResponse{}, err
	}
	// The caller may retry a failed request, so its reports must not count.
	reports := slices.DeleteFunc(slices.Clone(r.Calls), func(report api.CallReport) bool { return !n.mayReport(caller, report) })
	n.traffic.Report(cmp.Or(caller.owner(), caller.Address), reports, n.state().Len()) // A token gains nothing from many addresses.
	if r.Listener != nil {
		n.reportListener(caller, *r.Listener)
	}
	if len(r.Calls) > 0 || r.Listener != nil {
		response.NextReport = registry.Duration(n.traffic.NextReport(n.state().Len()))
	}
	return response, nil
}

// authorizeHeartbeats checks the permission for each heartbeat, and the credentials once: a request can have 10,000
// heartbeats.
func (n *Node) authorizeHeartbeats(caller Caller, heartbeats []api.Heartbeat) error {
	for position, h := range heartbeats {
		if !n.allows(caller, auth.Write, h.Service) {
			return &operation.Error{Position: position, Err: n.authorize(caller, auth.Write, h.Service)}
		}
	}
	return n.authorizeAny(caller)
}

// HeartbeatOne renews the lease of one instance. Unlike [Node.Heartbeat], it returns an error of package registry if
// the instance is missing or superseded.
func (n *Node) HeartbeatOne(ctx context.Context, caller Caller, h api.Heartbeat) error {
	if err := cmp.Or(n.authorize(caller, auth.Write, h.Service), validateHeartbeat(h)); err != nil {
		return err
	}
	response, err := n.renew(ctx, caller, []api.Heartbeat{h})
	switch {
	case err != nil:
		return err
	case len(response.Conflict) > 0:
		return fmt.Errorf("%w: %q of service %q; stop sending heartbeats for it", registry.ErrSuperseded, h.ID, h.Service)
	case len(response.Missing) > 0:
		// The leader does not know the instance. This node may still have it in an older state.
		_, err := n.state().Instance(h.Service, h.ID)
		return cmp.Or(err, fmt.Errorf("%w: %q of service %q", registry.ErrInstanceNotFound, h.ID, h.Service))
	}
	return nil
}

func (n *Node) renew(ctx context.Context, caller Caller, heartbeats []api.Heartbeat) (response api.HeartbeatResponse, err error) {
	if err := n.usable(); err != nil {
		return response, err
	}
	if err := n.confirmToken(ctx, caller); err != nil {
		return response, err
	}
	err = n.limits.heartbeats.toLeader(ctx, caller, len(heartbeats), func() (err error) {
		response, err = n.heartbeats.Send(ctx, heartbeats)
		return err
	})
	return response, err
}

// renewCheck sends a write as a heartbeat if it only repeats the result of a TTL check. Unless it returns true or an
// error, the write must be committed.
func (n *Node) renewCheck(ctx context.Context, caller Caller, w fsm.Write) (result WriteResult, renewed bool, err error) {
	report, ok := w.Operations[0].(operation.ReportHealth)
	if !ok || report.Check == "" || len(w.Operations) > 1 || w.Key != "" {
		return result, false, nil
	}
	state := n.state()
	i, _ := state.Instance(report.Target())
	if i == nil {
		return result, false, nil
	}
	if c := i.Check(report.Check); c == nil || c.TTL == 0 || c.Status != report.Report.Status || c.Output != report.Report.Output {
		return result, false, nil
	}
	err = n.limits.heartbeats.toLeader(ctx, caller, 1, func() (err error) {
		renewed, err = n.heartbeats.SendReport(ctx, report)
		return err
	})
	if errors.Is(err, fault.ErrNoLeader) {
		err = nil // A write waits longer for an election.
	}
	return WriteResult{Index: state.Index(), Results: []operation.Result{{Instance: i}}}, renewed, err
}

func validateHeartbeats(r api.HeartbeatRequest) error {
	if count := len(r.Instances); (count == 0 && len(r.Calls) == 0 && r.Listener == nil) || count > api.MaxHeartbeats {
		return invalid("instances", "must have 1 to %d elements, not %d", api.MaxHeartbeats, count)
	}
	for position, h := range r.Instances {
		if err, ok := errors.AsType[*registry.InvalidError](validateHeartbeat(h)); ok {
			return invalid(fmt.Sprintf("instances[%d].%s", position, err.Field), "%s", err.Reason)
		}
	}
	return cmp.Or(callreport.Validate(r.Calls), callreport.ValidateListener(r.Listener))
}

// validateHeartbeat returns nil or a [registry.InvalidError].
func validateHeartbeat(h api.Heartbeat) error {
	switch {
	case !registry.ValidName(h.Service):
		return invalid("service", "%q is not a valid name", h.Service)
	case !registry.ValidName(h.ID):
		return invalid("id", "%q is not a valid name", h.ID)
	case len(h.Digest) > api.MaxDigest:
		return invalid("digest", "is longer than %d characters; use the value of the header %s", api.MaxDigest, api.HeaderDigest)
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
