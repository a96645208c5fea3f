package api

import (
	"github.com/musterhq/muster/registry"
)

// ServiceList is the response to GET /v1/services.
type ServiceList struct {
	Index    uint64           `json:"index"` // of the whole state
	Services []ServiceSummary `json:"services"`
}

// ServiceSummary counts the instances of a service that match the query.
type ServiceSummary struct {
	Name        string   `json:"name"` // as the first instance has registered it
	Instances   int      `json:"instances"`
	Healthy     int      `json:"healthy"` // the instances that a discovery returns by default
	Tags        []string `json:"tags"`    // of all instances, sorted, without duplicates
	ModifyIndex uint64   `json:"modify_index"`

	// These three counts and Healthy add up to Instances.
	Unhealthy   int `json:"unhealthy"`
	Unknown     int `json:"unknown"`
	Maintenance int `json:"maintenance"` // with any status

	// Healthy includes these two counts.
	Warning   int `json:"warning"` // a check warns, and the instance is not preserved
	Preserved int `json:"preserved"`

	// MixedWeights means that some instances count with Consul's default weight 1, and others with
	// our default 100.
	MixedWeights bool `json:"mixed_weights,omitempty"`

	// MixedVersions means that the service has automatic rollouts, and that its instances differ in
	// their version or in whether they have one.
	MixedVersions bool `json:"mixed_versions,omitempty"`

	Zones     map[string]ZoneSummary `json:"zones"`                // instances without a zone are under ""
	ChangedAt registry.Time          `json:"changed_at,omitempty"` // the time of ModifyIndex

	Rollout *RolloutSummary `json:"rollout,omitempty"` // the latest one; nil without automatic rollouts

	ServedFrom []SiteSummary `json:"served_from,omitempty"` // sorted by site
}

// SiteSummary counts the healthy copies that 'muster sync cluster' has made from another site.
// [ServiceSummary.Healthy] includes them.
type SiteSummary struct {
	Site    string        `json:"site"`
	Healthy int           `json:"healthy"`
	Since   registry.Time `json:"since"` // since when the service has been served from that site
}

// ZoneSummary counts the instances of a [ServiceSummary] in one zone.
type ZoneSummary struct {
	Instances int `json:"instances"`
	Healthy   int `json:"healthy"`
}

// DiscoverResponse is the response to GET /v1/services/{service}.
type DiscoverResponse struct {
	Index     uint64               `json:"index"` // of the service's last change
	Service   string               `json:"service"`
	Instances []*registry.Instance `json:"instances"` // ordered by id

	Preserved *Preservation    `json:"preserved,omitempty"` // nil if no instance is preserved
	Policy    *registry.Policy `json:"policy,omitempty"`    // When it changes, a watch sends a new snapshot.
}

// Preservation explains that unresponsive instances stay healthy, because too many stopped
// responding at the same time.
type Preservation struct {
	Reason string `json:"reason"`
}

// WatcherList is the response to GET /v1/services/{service}/watchers.
type WatcherList struct {
	Watchers     []WatcherCount `json:"watchers"`      // sorted by Name and Node
	MissingNodes []string       `json:"missing_nodes"` // names of the nodes that did not respond
}

// WatcherCount counts the open watches of all clients with one name on one node.
type WatcherCount struct {
	Name  string `json:"name"`
	Count int    `json:"count"`
	Node  string `json:"node"` // name of the node
}
