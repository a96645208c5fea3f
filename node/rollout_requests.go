package node

import (
	"context"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/node/rollout"
	"github.com/musterhq/muster/node/timeline"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// Rollout returns the rollout of a version, or the latest one if the version is empty. Its errors are
// those of [fsm.FindRollout]. It asks the leader for the progress of a running rollout, and does without
// it after a second.
func (v View) Rollout(ctx context.Context, service, version string) (api.Rollout, error) {
	v.caller = v.caller.withoutPublic() // It counts calls.
	if err := v.authorize(service); err != nil {
		return api.Rollout{}, err
	}
	policy := v.state.Policy(service)
	record, err := fsm.FindRollout(service, policy, version)
	if err != nil {
		return api.Rollout{}, err
	}
	r := describeRollout(policy, record, v.state.Versions(service))
	if r.Progress != nil {
		rollout.AddProgress(ctx, v.node.peers.CallLeaderIdempotent, &r)
	}
	return r, nil
}

// CanaryShare returns the share of the calls that the canary of a service gets in percent, or 0.
func (v View) CanaryShare(service string) float64 { return v.state.Service(service).CanaryShare() }

// ChangeRollout aborts, promotes or retries a version. The key, the drain and the errors work as in
// [Node.Write].
func (n *Node) ChangeRollout(
	ctx context.Context, caller Caller, c fsm.RolloutChange, drain time.Duration,
) (api.RolloutResponse, error) {
	request := WriteRequest{Key: c.Key, Drain: drain}
	c.Key = caller.ownKey(c.Key)
	c.By = caller.client()
	if err := n.admitCommand(ctx, caller, c.Service, request, c); err != nil {
		return api.RolloutResponse{}, err
	}
	result, err := n.proposeFor(ctx, caller, c, registry.MaxPolicyBytes)
	if err != nil {
		return api.RolloutResponse{}, err
	}
	response := api.RolloutResponse{Index: result.Index}
	if drain > 0 {
		response.DrainResult = n.drain(ctx, []string{c.Service}, result.Index, drain)
	}
	if record := result.Policy.RolloutRecords().Find(c.Version); record != nil {
		response.Rollout = new(describeRollout(result.Policy, record, n.state().Versions(c.Service)))
	}
	return response, nil
}

// describeRollout returns a record of a policy without what only the leader knows.
func describeRollout(p *registry.Policy, record *registry.Rollout, versions catalog.Versions) api.Rollout {
	r := api.Rollout{
		Service:         p.Service,
		RolloutSummary:  summarizeRollout(record, versions.CanaryShare(p.Rollouts)),
		ID:              record.ID,
		StartedAt:       record.StartedAt,
		Healthy:         versions[record.Version].Healthy,
		BaselineHealthy: versions.Baseline(p.Rollouts).Healthy,
		Reason:          record.Reason,
		Message:         timeline.RolloutReason(record.Reason),
	}
	isRunning := record.State == registry.RolloutRunning
	if isRunning {
		r.Progress = &api.RolloutProgress{Step: 2, Duration: *p.AutoRollout}
		if record.Cap > 0 {
			r.Progress.Step = 1
		}
	}

	isHealthy := r.Healthy > 0
	hasBaseline := r.BaselineHealthy > 0
	switch {
	case isRunning && !isHealthy && !hasBaseline:
		r.Warning = "the rollout is paused because neither the canary nor the baseline has a healthy instance"
	case isRunning && !isHealthy:
		r.Warning = "the rollout is paused because the canary has no healthy instance"
	case isRunning && versions[record.Version].Callable == 0:
		r.Warning = "the rollout is paused because the access rules require mTLS, and the canary does not use it"
	case isRunning && !hasBaseline:
		r.Warning = "the rollout is paused because the baseline has no healthy instance; " +
			"the canary is receiving all traffic"
	case record.State.Accepted() && !isHealthy:
		r.Warning = "version " + record.Version + " has no healthy instance"
	case record.State == registry.RolloutRolledBack && isHealthy && !hasAlternative(p.Rollouts, versions):
		r.Warning = "version " + record.Version + " is still receiving traffic because no accepted version is healthy"
	}
	return r
}

func summarizeRollout(r *registry.Rollout, canaryShare float64) api.RolloutSummary {
	summary := api.RolloutSummary{Version: r.Version, State: r.State, Since: r.Since}
	if r.State == registry.RolloutRunning {
		summary.Share = canaryShare
	}
	return summary
}

// hasAlternative reports whether a version that is not rejected has a healthy instance.
func hasAlternative(rollouts registry.Rollouts, versions catalog.Versions) bool {
	for version, count := range versions {
		if count.Healthy > 0 && !rollouts.IsRejected(version) {
			return true
		}
	}
	return false
}
