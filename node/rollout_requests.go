package node

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/node/rollout"
	"github.com/musterhq/muster/node/story"
	"github.com/musterhq/muster/registry"
)

// Rollout returns the latest rollout of a service, or [registry.ErrRolloutNotFound]. It asks the
// leader for the progress of an active one, and does without it after a second.
func (v View) Rollout(ctx context.Context, service string) (api.Rollout, error) {
	v.caller = v.caller.withoutPublic() // It names clients and counts calls.
	if err := v.authorize(service); err != nil {
		return api.Rollout{}, err
	}
	r, err := rolloutOf(service, v.state.Policy(service))
	if err != nil {
		return r, err
	}
	if r.State.Active() {
		rollout.AddProgress(ctx, v.node.peers.CallLeaderIdempotent, &r)
	}
	r.Warning = cmp.Or(r.Warning, rollout.StateWarning(v.state.Policy(service), v.state.Versions(service)))
	return r, nil
}

// StartRollout begins a rollout or joins it, and returns it with the index of the change.
// The key and the errors work as in [Node.Write].
func (n *Node) StartRollout(ctx context.Context, caller Caller, c fsm.StartRollout) (api.Rollout, uint64, error) {
	request := WriteRequest{Key: c.Key}
	c.Key = caller.ownKey(c.Key)
	c.By = caller.client()
	c.Settings = c.Settings.WithDefaults()
	return n.changeRollout(ctx, caller, c.Service, request, c)
}

// AbortRollout takes the latest rollout of a service back, and returns it with the index of the
// change. The key, the drain and the errors work as in [Node.Write].
func (n *Node) AbortRollout(
	ctx context.Context, caller Caller, c fsm.AbortRollout, drain time.Duration,
) (api.Rollout, uint64, error) {
	request := WriteRequest{Key: c.Key, Drain: drain}
	c.Key = caller.ownKey(c.Key)
	c.By = caller.client()
	return n.changeRollout(ctx, caller, c.Service, request, c)
}

func (n *Node) changeRollout(
	ctx context.Context, caller Caller, service string, request WriteRequest, c fsm.Command,
) (api.Rollout, uint64, error) {
	if err := n.admitCommand(ctx, caller, service, request, c); err != nil {
		return api.Rollout{}, 0, err
	}
	result, err := n.proposeFor(ctx, caller, c, registry.MaxPolicyBytes)
	if err != nil {
		return api.Rollout{}, 0, err
	}
	r, err := rolloutOf(service, result.Policy)
	if err != nil {
		return r, 0, err
	}
	if request.Drain > 0 {
		r.DrainResult = n.drain(ctx, []string{service}, result.Index, request.Drain)
	}
	r.Warning = cmp.Or(r.Warning, rollout.StateWarning(result.Policy, n.state().Versions(service)))
	return r, result.Index, nil
}

// rolloutOf returns the rollout in a policy, which can be nil.
func rolloutOf(service string, policy *registry.Policy) (api.Rollout, error) {
	r := policy.LatestRollout()
	if r == nil {
		return api.Rollout{}, fmt.Errorf("%w: service %q has had none", registry.ErrRolloutNotFound, service)
	}
	return api.Rollout{
		Service:        service,
		RolloutSummary: *summarizeRollout(r),
		RolloutDetails: r.RolloutDetails,
		Message:        story.RolloutReason(r.Version, r.State, r.Reason),
		Plan:           r.Plan(),
		Replaced:       r.Replaced,
		Warning:        rollout.SettingsWarning(r),
	}, nil
}

// summarizeRollout returns nil for nil.
func summarizeRollout(r *registry.Rollout) *api.RolloutSummary {
	if r == nil {
		return nil
	}
	return &api.RolloutSummary{Version: r.Version, State: r.State, Share: r.Share, Since: r.Since}
}
