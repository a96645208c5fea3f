package api

import (
	"time"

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

	// MixedWeights means that some instances have Consul's default weight 1, and others have our
	// default 100.
	MixedWeights bool `json:"mixed_weights,omitempty"`

	Zones     map[string]ZoneSummary `json:"zones"`                // instances without a zone are under ""
	ChangedAt registry.Time          `json:"changed_at,omitempty"` // the time of ModifyIndex

	Rollout *RolloutSummary `json:"rollout,omitempty"` // nil if the service has had none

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

// History is the response to GET .../history of an instance.
type History struct {
	Transitions []Transition `json:"transitions"` // newest first
}

// TransitionList is the response to GET /v1/transitions.
type TransitionList struct {
	Index       uint64       `json:"index"`          // of the whole state
	Transitions []Transition `json:"transitions"`    // newest first
	More        bool         `json:"more,omitempty"` // older transitions match too, but exceed [ParamLimit]

	// CompleteSince is when the history begins, because older transitions were removed.
	// It is nil if nothing is missing.
	CompleteSince *time.Time `json:"complete_since,omitempty"`
}

// Transition is a change of an instance's status. From and To are "absent", "healthy", "unhealthy",
// "unknown" or "maintenance". They are equal if only the registration has changed, such as the
// port, or the reason of a maintenance, or if the lease of an unhealthy instance has expired.
type Transition struct {
	Service string    `json:"service"`
	ID      string    `json:"id"`
	Version string    `json:"version,omitempty"` // of the instance or the rollout
	Address string    `json:"address,omitempty"` // of the instance
	Index   uint64    `json:"index"`
	Time    time.Time `json:"time"` // by the clock of the leader
	From    string    `json:"from"`
	To      string    `json:"to"`
	Cause   Cause     `json:"cause"`
}

// Cause explains a [Transition].
type Cause struct {
	Rule     string   `json:"rule"`         // such as "registered" or "lease_expired"
	Evidence string   `json:"evidence"`     // for example the output of a check, shortened; can be empty
	By       *Origin  `json:"by,omitempty"` // who requested it; nil if the registry decided it
	SeenBy   []string `json:"seen_by"`      // nodes that observed it; empty if a client caused the transition
	Term     uint64   `json:"term"`         // of the leader that proposed it

	Incident *Incident `json:"incident,omitempty"` // with the rules "incident" and "incident_ended"
}

// Origin tells who sent a request.
type Origin struct {
	Address   string `json:"address"`              // IP address
	UserAgent string `json:"user_agent,omitempty"` // what the client says about itself, shortened

	// Identity is set only in a secure cluster. Examples are "token shop (5d41402abc4b2a76)" and
	// "operator anna".
	Identity string `json:"identity,omitempty"`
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
