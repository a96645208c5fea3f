package apiclient

import (
	"net/http"
	"strconv"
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

// StartRollout begins the rollout of a version, or joins it.
func StartRollout(service string, body api.RolloutRequest) Call[api.Rollout] {
	return validated(write(http.MethodPut, api.PathRollout(service), body), isRollout)
}

// GetRollout returns the latest rollout of a service, with a linearizable read.
func GetRollout(service string) Call[api.Rollout] {
	return validated(Query{Linearizable: true}.read(api.PathRollout(service)), isRollout)
}

// AbortRollout takes the latest rollout of a service back. It must have the ID, unless that is 0.
// The node waits for a drain as for [Deregister].
func AbortRollout(service string, id uint64, drain time.Duration) Call[api.Rollout] {
	r := write(http.MethodDelete, api.PathRollout(service), nil).withDrain(drain)
	if id != 0 {
		r.query.Set(api.ParamID, strconv.FormatUint(id, 10))
	}
	return validated(r, isRollout)
}

func isRollout(r api.Rollout) bool { return r.ID > 0 }
