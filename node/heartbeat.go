package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/traffic"
	"github.com/musterhq/muster/registry"
)

// Heartbeat renews leases through the leader, and stores the call reports of the request. After an error some leases may have been
// renewed. Repeating the request is harmless.
func (n *Node) Heartbeat(ctx context.Context, _ Caller, r api.HeartbeatRequest) (api.HeartbeatResponse, error) {
	response := api.HeartbeatResponse{Missing: []api.InstanceName{}, Differs: []api.InstanceName{}}
	err := validateHeartbeats(r)
	if err == nil && len(r.Instances) > 0 {
		response, err = n.renew(ctx, r.Instances)
	}
	if err != nil {
		return api.HeartbeatResponse{}, err
	}
	// The caller may repeat a failed request, so its reports must not count.
	n.traffic.Report(r.Calls, n.state().Len())
	return response, nil
}

// HeartbeatOne renews the lease of one instance. Unlike [Node.Heartbeat], it returns an error of package registry if the instance
// is missing or superseded.
func (n *Node) HeartbeatOne(ctx context.Context, _ Caller, h api.Heartbeat) error {
	if err := validateHeartbeat(h); err != nil {
		return err
	}
	response, err := n.renew(ctx, []api.Heartbeat{h})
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

func (n *Node) renew(ctx context.Context, heartbeats []api.Heartbeat) (api.HeartbeatResponse, error) {
	if err := n.usable(); err != nil {
		return api.HeartbeatResponse{}, err
	}
	return n.heartbeats.Send(ctx, heartbeats)
}

func validateHeartbeats(r api.HeartbeatRequest) error {
	if count := len(r.Instances); count == 0 && len(r.Calls) == 0 || count > api.MaxHeartbeats {
		return invalid("instances", "must have 1 to %d elements, not %d", api.MaxHeartbeats, count)
	}
	for position, h := range r.Instances {
		if err, ok := errors.AsType[*registry.InvalidError](validateHeartbeat(h)); ok {
			return invalid(fmt.Sprintf("instances[%d].%s", position, err.Field), "%s", err.Reason)
		}
	}
	return traffic.Validate(r.Calls)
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

// Calls returns the calls from and to a service that clients have reported with their heartbeats to any node, or all calls if
// the name is empty. It needs neither a leader nor the state.
func (n *Node) Calls(ctx context.Context, _ Caller, service string) api.CallList {
	return n.traffic.Calls(ctx, service)
}

// leaseCluster implements [lease.Cluster].
type leaseCluster struct {
	Log
	Peers
	node *Node
}

// ReadyTerm returns [Node.LeaderTerm].
func (c leaseCluster) ReadyTerm() uint64 { return c.node.LeaderTerm() }
