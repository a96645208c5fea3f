package api

import (
	"encoding/json"
	"time"

	"github.com/musterhq/muster/registry"
)

// Limits of requests.
const (
	MaxOperations = 512    // operations in a batch
	MaxHeartbeats = 10_000 // heartbeats in a request
	MaxDigest     = 64     // characters of a heartbeat's digest
	MaxDrain      = time.Minute
)

// InstanceName identifies an instance.
type InstanceName struct {
	Service string `json:"service"`
	ID      string `json:"id"`
}

// Registrations, health reports and maintenance requests are answered with the [registry.Instance] as stored. It is
// also the body of a registration.

// HealthReport is the body of PUT .../health.
type HealthReport struct {
	Status registry.Status `json:"status"`
	Output string          `json:"output,omitempty"`
	Check  string          `json:"check,omitempty"` // empty for the instance itself

	RegistrationID string `json:"registration_id,omitempty"` // see [registry.Instance.RegistrationID]
}

// MaintenanceRequest is the body of PUT .../maintenance. Enabled is a pointer because it is required.
type MaintenanceRequest struct {
	Enabled *bool  `json:"enabled"`
	Reason  string `json:"reason,omitempty"`
}

// MaintenanceList answers GET /v1/maintenance.
type MaintenanceList struct {
	Index     uint64             `json:"index"`     // of the whole state
	Instances []MaintenanceEntry `json:"instances"` // ordered by service and id
}

// MaintenanceEntry is an instance in maintenance.
type MaintenanceEntry struct {
	Service    string        `json:"service"`
	ID         string        `json:"id"`
	Reason     string        `json:"reason,omitempty"`
	Registered bool          `json:"registered"`
	Until      registry.Time `json:"until,omitempty"` // when the maintenance ends unless the instance is registered again
}

// DeregisterResponse answers DELETE of an instance.
type DeregisterResponse struct {
	Index uint64 `json:"index"`

	*DrainResult // nil without [ParamDrain]
}

// DrainResult tells which watches have acknowledged a deregistration.
type DrainResult struct {
	Confirmed   int      `json:"confirmed"`   // number of watches that have acknowledged it
	Unconfirmed []string `json:"unconfirmed"` // names of the others, and "node:LABEL" for silent nodes; never nil
}

// HeartbeatRequest is the body of POST /v1/heartbeats, with up to [MaxHeartbeats] instances.
type HeartbeatRequest struct {
	Instances []Heartbeat  `json:"instances,omitempty"` // may be empty if Calls is not
	Calls     []CallReport `json:"calls,omitempty"`
}

// Heartbeat renews the lease of one instance.
type Heartbeat struct {
	Service string `json:"service"`
	ID      string `json:"id"`
	Digest  string `json:"digest,omitempty"` // of the registered document, from [HeaderDigest]

	RegistrationID string `json:"registration_id,omitempty"` // see [registry.Instance.RegistrationID]
}

// HeartbeatResponse answers a [HeartbeatRequest]. The lists are in the order of the request.
type HeartbeatResponse struct {
	Renewed int            `json:"renewed"` // number of registered instances, including those in Differs
	Missing []InstanceName `json:"missing"` // not registered
	Differs []InstanceName `json:"differs"` // registered with another document than the digest's

	Conflict []InstanceName `json:"conflict,omitempty"` // registered by a newer process, and not renewed
}

// CallReport counts the calls of one client to one service in a period that ends now.
type CallReport struct {
	From      string            `json:"from"`
	To        string            `json:"to"`
	Period    registry.Duration `json:"period"`
	Count     uint64            `json:"count"`
	Failed    uint64            `json:"failed,omitempty"` // a part of Count
	Latencies []LatencyBucket   `json:"latencies,omitempty"`
}

// LatencyBucket counts the calls that took at most UpTo and are in no lower bucket.
type LatencyBucket struct {
	UpTo  registry.Duration `json:"up_to"`
	Count uint64            `json:"count"`
}

// CallList answers GET /v1/calls.
type CallList struct {
	Window       string        `json:"window"`        // how long reports are kept
	Calls        []CallSummary `json:"calls"`         // sorted by From and To
	MissingNodes []string      `json:"missing_nodes"` // labels of the nodes that did not answer
}

// CallSummary describes the calls of all clients with one name to one service.
type CallSummary struct {
	From   string            `json:"from"`
	To     string            `json:"to"`
	Rate   float64           `json:"rate"`   // calls per second
	Failed float64           `json:"failed"` // share, 0 to 1
	P99    registry.Duration `json:"p99"`    // 0 if no latency was measured
}

// WatcherList answers GET /v1/services/{service}/watchers.
type WatcherList struct {
	Watchers     []WatcherCount `json:"watchers"`      // sorted by Name and Node
	MissingNodes []string       `json:"missing_nodes"` // labels of the nodes that did not answer
}

// WatcherCount counts the open watches of all clients with one name on one node.
type WatcherCount struct {
	Name  string `json:"name"`
	Count int    `json:"count"`
	Node  string `json:"node"` // label
}

// BatchRequest is the body of POST /v1/batch. Either all operations are applied or none. It may hold [MaxOperations]
// operations, and one per instance.
type BatchRequest struct {
	Operations []BatchOperation `json:"operations"`
}

// BatchOperation is one operation of a batch. Exactly one field is set.
type BatchOperation struct {
	Register   *registry.Instance `json:"register,omitempty"`
	Deregister *BatchDeregister   `json:"deregister,omitempty"`
	Health     *BatchHealth       `json:"health,omitempty"`
}

// BatchDeregister deregisters an instance.
type BatchDeregister struct {
	Service string `json:"service"`
	ID      string `json:"id"`

	RegistrationID string `json:"registration_id,omitempty"` // see [registry.Instance.RegistrationID]
}

// BatchHealth is a [HealthReport] about an instance.
type BatchHealth struct {
	Service string `json:"service"`
	ID      string `json:"id"`
	HealthReport
}

// BatchResponse answers a batch. Results are in the order of the operations.
type BatchResponse struct {
	Index   uint64        `json:"index"`
	Results []BatchResult `json:"results"`
}

// BatchResult is the result of one operation.
type BatchResult struct {
	Service  string             `json:"service"`
	ID       string             `json:"id"`
	Created  bool               `json:"created"`            // the instance did not exist before
	Changed  bool               `json:"changed"`            // the operation changed the state
	Digest   string             `json:"digest,omitempty"`   // of a registration; see [HeaderDigest]
	Instance *registry.Instance `json:"instance,omitempty"` // as stored; nil after a deregistration
}

// ServiceList answers GET /v1/services.
type ServiceList struct {
	Index    uint64           `json:"index"` // of the whole state
	Services []ServiceSummary `json:"services"`
}

// ServiceSummary counts the instances of a service that match the query.
type ServiceSummary struct {
	Name        string   `json:"name"`
	Instances   int      `json:"instances"`
	Healthy     int      `json:"healthy"` // the instances that a discovery returns by default
	Tags        []string `json:"tags"`    // of all instances, sorted, without duplicates
	ModifyIndex uint64   `json:"modify_index"`

	// These and Healthy add up to Instances.
	Unhealthy   int `json:"unhealthy"`
	Unknown     int `json:"unknown"`
	Maintenance int `json:"maintenance"` // with any status

	// These are parts of Healthy.
	Warning   int `json:"warning"` // a check warns, and the instance is not preserved
	Preserved int `json:"preserved"`

	Zones     map[string]ZoneSummary `json:"zones"`                // instances without a zone are under ""
	ChangedAt registry.Time          `json:"changed_at,omitempty"` // the time of ModifyIndex
}

// ZoneSummary counts the instances of a [ServiceSummary] in one zone.
type ZoneSummary struct {
	Instances int `json:"instances"`
	Healthy   int `json:"healthy"`
}

// DiscoverResponse answers GET /v1/services/{service}.
type DiscoverResponse struct {
	Index     uint64               `json:"index"` // of the service's last change
	Service   string               `json:"service"`
	Instances []*registry.Instance `json:"instances"` // ordered by id

	Preserved *Preservation `json:"preserved,omitempty"` // nil if no instance is preserved
}

// Preservation explains that instances without answers stay healthy, because too many stopped answering at once.
type Preservation struct {
	Reason string `json:"reason"`
}

// History answers GET .../history of an instance.
type History struct {
	Transitions []Transition `json:"transitions"` // newest first
}

// TransitionList answers GET /v1/transitions.
type TransitionList struct {
	Index       uint64       `json:"index"`          // of the whole state
	Transitions []Transition `json:"transitions"`    // newest first
	More        bool         `json:"more,omitempty"` // older transitions match too, but exceed [ParamLimit]

	// CompleteSince is when the history begins, because older transitions were removed. It is nil if nothing is missing.
	CompleteSince *time.Time `json:"complete_since,omitempty"`
}

// Transition is a change of an instance's status. From and To are "absent", "healthy", "unhealthy", "unknown" or
// "maintenance". They are equal if only the registration has changed, such as the port, or the reason of a maintenance.
type Transition struct {
	Service string    `json:"service"`
	ID      string    `json:"id"`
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
}

// Origin tells who sent a request.
type Origin struct {
	Address   string `json:"address"`              // IP address
	UserAgent string `json:"user_agent,omitempty"` // what the client says about itself, shortened
}

// EventType is the type of a watch event.
type EventType string

// The event types, with the types of their data.
const (
	EventHello    EventType = "hello"    // [Hello]; first event of an acknowledging watch
	EventReset    EventType = "reset"    // [Bookmark]; discard everything, snapshots of all services follow
	EventSnapshot EventType = "snapshot" // [DiscoverResponse]; all instances of a service
	EventDelta    EventType = "delta"    // [Delta]; changes of a service
	EventBookmark EventType = "bookmark" // [Bookmark]; no changes up to this index

	EventTransitions EventType = "transitions" // [TransitionList]; only with [ParamTransitions]
)

// Event is one line of a watch in the format [TypeNDJSON].
type Event struct {
	Event EventType       `json:"event"`
	ID    *uint64         `json:"id,omitempty"` // position after this event; nil if more events of the same position follow
	Data  json.RawMessage `json:"data"`
}

// Hello tells the client the id under which it acknowledges events.
type Hello struct {
	Watch string `json:"watch"`
}

// Delta holds the changes of a service since the last event.
type Delta struct {
	Index    uint64               `json:"index"` // of the service's last change
	Service  string               `json:"service"`
	Upserted []*registry.Instance `json:"upserted"` // ordered by id
	Removed  []string             `json:"removed"`  // ids of instances that were removed or no longer match the filter

	Preserved *Preservation `json:"preserved,omitempty"`
}

// Bookmark reports the progress of a watch.
type Bookmark struct {
	Index uint64             `json:"index"`         // of the whole state
	Age   *registry.Duration `json:"age,omitempty"` // of the node's state; see [HeaderAge]
}

// AckRequest is the body of POST /v1/watch/{id}/ack: the client has applied all events up to Index. Index is a
// pointer because it is required.
type AckRequest struct {
	Index *uint64 `json:"index"`
}

// Cluster answers GET /v1/cluster, from the view of the node that answers.
type Cluster struct {
	ID          string `json:"id"`
	Leader      string `json:"leader,omitempty"` // label; empty if unknown
	Term        uint64 `json:"term"`
	CommitIndex uint64 `json:"commit_index"` // of the last committed command
	Writes      Writes `json:"writes"`
	Nodes       []Node `json:"nodes"`

	// FailureTolerance is how many more voters may fail without a loss of the quorum. Only voters count that answer the leader
	// and keep up with the log.
	FailureTolerance int `json:"failure_tolerance"`

	Elections   uint64    `json:"elections"`             // number of leaders since the cluster was formed
	LeaderSince time.Time `json:"leader_since,omitzero"` // since when there is this leader, or none

	StateCheck *StateCheck `json:"state_check,omitempty"` // nil until the first one
}

// StateCheck is the latest comparison of a node's state hash with those of the voters.
type StateCheck struct {
	Index uint64    `json:"index"`
	Time  time.Time `json:"time"`  // by the clock of the node
	Nodes []string  `json:"nodes"` // sorted labels of the node and of the voters that had the same hash
}

// Writes tells whether writes that are sent to the answering node can succeed now.
type Writes struct {
	Available bool   `json:"available"`
	Reason    string `json:"reason,omitempty"` // why not, and what to do; or what else is wrong with the way to the leader
}

// Node is a member of a [Cluster].
type Node struct {
	ID           string             `json:"id"`      // label
	RaftID       string             `json:"raft_id"` // belongs to the data directory
	HTTP         string             `json:"http,omitempty"`
	Peer         string             `json:"peer"`
	Gossip       string             `json:"gossip,omitempty"`
	Zone         string             `json:"zone,omitempty"`
	Datacenter   string             `json:"datacenter,omitempty"`
	Meta         map[string]string  `json:"meta,omitempty"`
	Version      string             `json:"version,omitempty"`
	Role         string             `json:"role"`  // voter or nonvoter
	State        string             `json:"state"` // leader, follower, candidate, shutdown or unknown
	GossipState  string             `json:"gossip_state"`
	AppliedIndex uint64             `json:"applied_index"`          // 0 if unknown
	LastContact  *registry.Duration `json:"last_contact,omitempty"` // time since then; nil if unknown

	Elections int `json:"elections"` // that the node has won, among the events that are kept

	// The hash of the node's state at an index. Both are missing if the node does not answer.
	StateHash      string `json:"state_hash,omitempty"`
	StateHashIndex uint64 `json:"state_hash_index,omitempty"`

	// Health is healthy, catching_up, stopped (in an orderly way) or unreachable.
	Health      string    `json:"health"`
	HealthSince time.Time `json:"health_since,omitzero"` // of a node that is stopped or unreachable

	// The following are missing if the node does not answer.
	StartedAt   time.Time `json:"started_at,omitzero"`
	DiskFree    uint64    `json:"disk_free,omitempty"`    // bytes in the file system of the data directory
	DiskSize    uint64    `json:"disk_size,omitempty"`    // bytes
	DiskReserve uint64    `json:"disk_reserve,omitempty"` // free bytes below which the node refuses writes
}

// The values of [Node.Health].
const (
	NodeHealthy     = "healthy"
	NodeCatchingUp  = "catching_up"
	NodeStopped     = "stopped"
	NodeUnreachable = "unreachable"
)

// ClusterEventList answers GET /v1/cluster/events.
type ClusterEventList struct {
	Events []ClusterEvent `json:"events"` // newest first
}

// ClusterEvent is something that happened to the cluster or to one of its nodes. The type decides which fields are set.
type ClusterEvent struct {
	Type   string    `json:"type"`           // such as "leader_elected" or "node_started"
	Index  uint64    `json:"index"`          // of the log entry
	Time   time.Time `json:"time"`           // by the clock of the leader
	Term   uint64    `json:"term"`           // of the leader that recorded it
	Node   string    `json:"node,omitempty"` // label
	RaftID string    `json:"raft_id,omitempty"`

	Cause     string    `json:"cause,omitempty"`
	Reason    string    `json:"reason,omitempty"` // for people
	Version   string    `json:"version,omitempty"`
	StartedAt time.Time `json:"started_at,omitzero"` // by the clock of the node
	LastSeen  time.Time `json:"last_seen,omitzero"`  // when the node, or its previous run, was last known to run

	PreviousLeader  string `json:"previous_leader,omitempty"` // label
	PreviousVersion string `json:"previous_version,omitempty"`
}

// Self answers GET /v1/cluster/self. Nodes with the same AppliedIndex have the same StateHash.
type Self struct {
	ID           string            `json:"id"`
	RaftID       string            `json:"raft_id"`
	ClusterID    string            `json:"cluster_id"`
	State        string            `json:"state"`
	AppliedIndex uint64            `json:"applied_index"`
	StateHash    string            `json:"state_hash"`
	Age          registry.Duration `json:"age"` // see [HeaderAge]
	Version      string            `json:"version"`
	TargetIndex  uint64            `json:"target_index,omitempty"` // which the node must apply to be ready; 0 if it is
	Time         time.Time         `json:"time"`                   // by the clock of the node
}

// Diagnosis answers GET /v1/cluster/self/diagnosis.
type Diagnosis struct {
	DiskFree    uint64            `json:"disk_free"`            // bytes
	DiskReserve uint64            `json:"disk_reserve"`         // bytes
	DiskFull    bool              `json:"disk_full"`            // the node refuses writes
	DiskSync    registry.Duration `json:"disk_sync"`            // median time to write and sync 4 KiB
	DiskError   string            `json:"disk_error,omitempty"` // why DiskSync could not be measured
	Links       []Link            `json:"links"`                // to all other nodes
}

// Link tells whether the answering node reaches the ports of another. The error of a port is empty if it does.
type Link struct {
	ID             string `json:"id"` // label of the other node
	RaftID         string `json:"raft_id"`
	PeerError      string `json:"peer_error,omitempty"`
	GossipTCPError string `json:"gossip_tcp_error,omitempty"`
	GossipUDPError string `json:"gossip_udp_error,omitempty"`
}

// Me answers GET /v1/me.
type Me struct {
	Name   string `json:"name"`
	Rights Rights `json:"rights"`
}

// Rights tells what a client may do.
type Rights struct {
	Read     []string `json:"read"`     // names of services; "*" stands for all
	Write    []string `json:"write"`    // like Read
	Operator bool     `json:"operator"` // the client may change the cluster
}

// InitClusterRequest is the body of POST /v1/cluster.
type InitClusterRequest struct {
	Force bool `json:"force,omitempty"` // form a new cluster beside those that the nodes have heard of
}

// InitClusterResponse answers an [InitClusterRequest].
type InitClusterResponse struct {
	ID     string   `json:"id"`     // of the new cluster
	Voters []string `json:"voters"` // labels
}

// TransferRequest is the body of POST /v1/cluster/leadership.
type TransferRequest struct {
	To string `json:"to,omitempty"` // label or Raft id; empty for any node
}

// TransferResponse answers a [TransferRequest].
type TransferResponse struct {
	Leader string `json:"leader"` // label of the new leader
}

// RemoveNodeResponse answers DELETE /v1/cluster/nodes/{id}.
type RemoveNodeResponse struct {
	ID     string `json:"id"` // label
	RaftID string `json:"raft_id"`
}

// RestoreResponse answers PUT /v1/cluster/snapshot.
type RestoreResponse struct {
	Index     uint64 `json:"index"` // of all restored instances
	Instances int    `json:"instances"`
	Services  int    `json:"services"`
}
