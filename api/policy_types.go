package api

import "github.com/musterhq/muster/registry"

// MaxPolicies is how many policies a cluster stores.
const MaxPolicies = 10_000

// A [registry.Policy] is the response to GET /v1/policies/{service}, and the body of PUT.

// PolicyList is the response to GET /v1/policies.
type PolicyList struct {
	Index    uint64             `json:"index"`    // of the whole state
	Policies []*registry.Policy `json:"policies"` // sorted by service
}

// PolicyResponse is the response to PUT /v1/policies/{service}: the policy as stored.
// DELETE has a [DeregisterResponse].
type PolicyResponse struct {
	registry.Policy

	*DrainResult // nil without [ParamDrain]
}
