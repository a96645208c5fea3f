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

// TryCounters is the response to GET /v1/policies/{service}/tries.
type TryCounters struct {
	Counters     []TryCounter `json:"counters"`
	MissingNodes []string     `json:"missing_nodes"` // names of the nodes that did not respond
}

// TryCounter counts the tries with one result at one version. It counts only the first try of each
// call, and no calls that asked for a version. Its figures only grow. A node loses the counter when
// it stops, and drops it after five minutes without a report. A counter that begins again has
// another ID.
type TryCounter struct {
	ID        string          `json:"id"`
	Version   string          `json:"version"`
	Result    Result          `json:"result"`
	Count     uint64          `json:"count"`
	Latencies []LatencyBucket `json:"latencies,omitempty"`
}
