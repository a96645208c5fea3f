package apiclient

import (
	"net/http"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// ListPolicies returns the policies of all services that the caller may read.
func ListPolicies() Call[api.PolicyList] {
	return Call[api.PolicyList]{Query{}.read(api.PathPolicies)}
}

// GetPolicy returns the policy of a service. Only Linearizable in the query applies.
func GetPolicy(service string, q Query) Call[registry.Policy] {
	r := Query{Linearizable: q.Linearizable}.read(api.PathPolicy(service))
	return validated(r, func(p registry.Policy) bool { return p.ModifyIndex > 0 })
}

// SetPolicy replaces the policy that has p.ModifyIndex. If that is 0, the service must have no
// policy. The node waits for a drain as for [Deregister].
func SetPolicy(p registry.Policy, drain time.Duration) Call[api.PolicyResponse] {
	return ReplacePolicy(p, p.Normalize(), drain)
}

// ReplacePolicy is like [SetPolicy], but sends any body in place of the old policy.
func ReplacePolicy(old registry.Policy, body any, drain time.Duration) Call[api.PolicyResponse] {
	r := write(http.MethodPut, api.PathPolicy(old.Service), body).withDrain(drain)
	r.ifMatch = old.ModifyIndex
	r.ifAbsent = old.ModifyIndex == 0
	return validated(r, func(p api.PolicyResponse) bool { return p.ModifyIndex > 0 })
}

// DeletePolicy deletes a policy, unless it has changed since it was read.
// The node waits for a drain as for [Deregister].
func DeletePolicy(p registry.Policy, drain time.Duration) Call[api.DeregisterResponse] {
	r := write(http.MethodDelete, api.PathPolicy(p.Service), nil).withDrain(drain)
	r.ifMatch = p.ModifyIndex
	return validated(r, func(d api.DeregisterResponse) bool { return d.Index > 0 })
}

// GetRollout returns the rollout of a version, or the latest one if the version is empty. The read
// is linearizable. The error matches [registry.ErrRolloutNotFound] if there is no such rollout, and
// [registry.ErrPolicyNotFound] if automatic rollouts are disabled.
func GetRollout(service, version string) Call[api.Rollout] {
	r := Query{Linearizable: true}.read(api.PathRollout(service))
	if version != "" {
		r.query.Set(api.ParamVersion, version)
	}
	return validated(r, func(r api.Rollout) bool { return r.ID > 0 })
}

// ChangeRollout aborts, promotes or retries a version. The node waits for a drain as for
// [Deregister].
func ChangeRollout(service, version string, action api.RolloutAction, drain time.Duration) Call[api.RolloutResponse] {
	path := api.PathRollout(service) + "/" + string(action)
	r := write(http.MethodPost, path, api.RolloutRequest{Version: version}).withDrain(drain)
	return validated(r, func(r api.RolloutResponse) bool { return r.Index > 0 })
}
