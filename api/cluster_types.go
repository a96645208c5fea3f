package api

import (
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
)

// Cluster is the response to GET /v1/cluster, from the view of the node that responds.
type Cluster struct {
	ID          string `json:"id"`
	Leader      string `json:"leader,omitempty"` // its name; empty if unknown
	Term        uint64 `json:"term"`
	CommitIndex uint64 `json:"commit_index"` // of the last committed command
	Writes      Writes `json:"writes"`
	Nodes       []Node `json:"nodes"`

	// FailureTolerance is how many more voters may fail without a loss of the quorum.
	// Only healthy voters count.
	FailureTolerance int `json:"failure_tolerance"`

	Elections   uint64    `json:"elections"`             // new leaders since the start of the node
	LeaderSince time.Time `json:"leader_since,omitzero"` // when the leader last changed, or was lost

	StateCheck *StateCheck `json:"state_check,omitempty"` // nil until the first comparison
}

// StateCheck is the latest comparison of a node's state hash with the hashes of the voters.
type StateCheck struct {
	Index uint64    `json:"index"`
	Time  time.Time `json:"time"`  // by the clock of the node
	Nodes []string  `json:"nodes"` // sorted names of the node and of the voters that had the same hash
}

// Writes tells whether writes that are sent to the responding node can succeed now.
type Writes struct {
	Available bool `json:"available"`

	// Reason says why writes are not available, and what to do. If they are available, it can name
	// another problem with the connection to the leader.
	Reason string `json:"reason,omitempty"`
}

// Node is a member of a [Cluster].
type Node struct {
	ID           string             `json:"id"`      // name of the node
	RaftID       string             `json:"raft_id"` // belongs to the data directory
	HTTP         string             `json:"http,omitempty"`
	Peer         string             `json:"peer"`
	Gossip       string             `json:"gossip,omitempty"`
	DNS          string             `json:"dns,omitempty"`
	Zone         string             `json:"zone,omitempty"`
	Datacenter   string             `json:"datacenter,omitempty"`
	Metadata     map[string]string  `json:"metadata,omitempty"`
	Version      string             `json:"version,omitempty"`
	Role         string             `json:"role"`  // voter or nonvoter
	State        string             `json:"state"` // leader, follower, candidate, shutdown or unknown
	GossipState  string             `json:"gossip_state"`
	AppliedIndex uint64             `json:"applied_index"`          // 0 if unknown
	LastContact  *registry.Duration `json:"last_contact,omitempty"` // how long ago it was; nil if unknown

	Elections int `json:"elections"` // how many the node has won, according to the retained events

	TLS *auth.Status `json:"tls,omitempty"` // as the node has last reported it; only for operators

	// The hash of the node's state at an index. Both are missing if the node does not respond.
	StateHash      string `json:"state_hash,omitempty"`
	StateHashIndex uint64 `json:"state_hash_index,omitempty"`

	// Health is healthy, catching_up, unhealthy, stopped (in an orderly way) or unreachable.
	Health      string    `json:"health"`
	HealthSince time.Time `json:"health_since,omitzero"` // of a node that is stopped or unreachable
	Problem     string    `json:"problem,omitempty"`     // why the node is unhealthy, and what to do

	// The following fields are missing if the node does not respond.
	StartedAt   time.Time `json:"started_at,omitzero"`
	DiskFree    uint64    `json:"disk_free,omitempty"`    // bytes in the file system of the data directory
	DiskSize    uint64    `json:"disk_size,omitempty"`    // bytes
	DiskReserve uint64    `json:"disk_reserve,omitempty"` // free bytes below which only urgent writes succeed
}

// Values of [Node.State].
const (
	StateLeader  = "leader"
	StateUnknown = "unknown" // the node does not respond
)

// The values of [Node.Health].
const (
	NodeHealthy     = "healthy"
	NodeCatchingUp  = "catching_up"
	NodeUnhealthy   = "unhealthy" // the node runs, but could not do its job
	NodeStopped     = "stopped"
	NodeUnreachable = "unreachable"
)

// ClusterEventList is the response to GET /v1/cluster/events.
type ClusterEventList struct {
	Events []ClusterEvent `json:"events"` // newest first
}

// ClusterEvent is something that has happened to a node, as the node that has run longest has seen it.
// The type decides which fields are set.
type ClusterEvent struct {
	Type   string    `json:"type"`
	Time   time.Time `json:"time"`
	Node   string    `json:"node"` // name of the node
	RaftID string    `json:"raft_id"`

	Term     uint64    `json:"term,omitempty"`
	Cause    string    `json:"cause,omitempty"`
	Reason   string    `json:"reason,omitempty"` // for people
	Version  string    `json:"version,omitempty"`
	LastSeen time.Time `json:"last_seen,omitzero"` // when the node, or its previous process, last responded

	PreviousLeader  string `json:"previous_leader,omitempty"` // name of the node
	PreviousVersion string `json:"previous_version,omitempty"`
}

// The values of [ClusterEvent.Type], with the fields that they have in addition to Time, Node and
// RaftID.
const (
	// EventElected has Term. If the responding node knew the previous leader, it also has Cause,
	// Reason and PreviousLeader.
	EventElected = "leader_elected"

	// EventStarted has Version. If the responding node knew the previous process, it also has
	// Cause, PreviousVersion and LastSeen.
	EventStarted = "node_started"

	EventStopped     = "node_stopped"     // Version
	EventUnreachable = "node_unreachable" // Reason; LastSeen if the node has responded before
	EventReachable   = "node_reachable"
	EventJoined      = "node_joined"
	EventBecameVoter = "became_voter"
	EventLostVote    = "lost_vote"
	EventRemoved     = "node_removed"
)

// The values of [ClusterEvent.Cause].
const (
	CauseTransferred = "transferred" // the previous leader has announced a transfer
	CauseLost        = "lost"        // the previous leader has failed or lost its quorum
	CauseAfterStop   = "after_stop"  // the previous process has announced its stop
	CauseAfterCrash  = "after_crash" // the previous process crashed, was killed, or could not reach this node
)

// Self is the response to GET /v1/cluster/self.
// Nodes with the same AppliedIndex have the same StateHash.
type Self struct {
	ID           string            `json:"id"`
	RaftID       string            `json:"raft_id"`
	ClusterID    string            `json:"cluster_id"`
	State        string            `json:"state"`
	AppliedIndex uint64            `json:"applied_index"`
	StateHash    string            `json:"state_hash"`
	Age          registry.Duration `json:"age"` // see [HeaderAge]
	Version      string            `json:"version"`
	TargetIndex  uint64            `json:"target_index,omitempty"` // which the node must apply to be ready; 0 if ready
	Time         time.Time         `json:"time"`                   // by the clock of the node
}

// Diagnosis is the response to GET /v1/cluster/self/diagnosis.
type Diagnosis struct {
	DiskFree    uint64            `json:"disk_free"`            // bytes
	DiskReserve uint64            `json:"disk_reserve"`         // bytes
	DiskFull    bool              `json:"disk_full"`            // the node accepts only urgent writes
	DiskSync    registry.Duration `json:"disk_sync"`            // median time of a sync; 0 if the disk is full
	DiskError   string            `json:"disk_error,omitempty"` // why DiskSync could not be measured
	Links       []Link            `json:"links"`                // to all other nodes

	// The registry is full when its size reaches the capacity of the leader. Both are in bytes. A
	// node of version 0.1 reports neither.
	RegistrySize     uint64 `json:"registry_size,omitempty"`
	RegistryCapacity uint64 `json:"registry_capacity,omitempty"`
}

// Link tells whether the responding node reaches the ports of another node. The error of a
// reachable port is empty.
type Link struct {
	ID             string `json:"id"` // name of the other node
	RaftID         string `json:"raft_id"`
	PeerError      string `json:"peer_error,omitempty"`
	GossipTCPError string `json:"gossip_tcp_error,omitempty"`
	GossipUDPError string `json:"gossip_udp_error,omitempty"`

	// TLSFailed means that a certificate is the cause of PeerError.
	TLSFailed bool `json:"tls_failed,omitempty"`

	// Alive means that the other node runs: it responds to a probe, or has just called this node.
	Alive bool `json:"alive,omitempty"`
}

// InitClusterRequest is the body of POST /v1/cluster.
type InitClusterRequest struct {
	Force bool `json:"force,omitempty"` // form a new cluster even if the nodes have seen other clusters
}

// InitClusterResponse is the response to an [InitClusterRequest].
type InitClusterResponse struct {
	ID     string   `json:"id"`     // of the new cluster
	Voters []string `json:"voters"` // names of the nodes
}

// TransferRequest is the body of POST /v1/cluster/leadership.
type TransferRequest struct {
	To string `json:"to,omitempty"` // name or Raft id; empty for any node
}

// TransferResponse is the response to a [TransferRequest].
type TransferResponse struct {
	Leader string `json:"leader"` // name of the new leader
}

// RemoveNodeResponse is the response to DELETE /v1/cluster/nodes/{id}.
type RemoveNodeResponse struct {
	ID     string `json:"id"` // name of the node
	RaftID string `json:"raft_id"`
}

// ClusterAddresses is the part of a [Cluster] that a client needs to reach the nodes.
type ClusterAddresses struct {
	ID    string        `json:"id"` // empty if the node has not joined a cluster
	Nodes []NodeAddress `json:"nodes"`
}

// NodeAddress is a node in [ClusterAddresses].
type NodeAddress struct {
	HTTP string `json:"http"` // base URL; empty if it is unknown
}

// RestoreResponse is the response to PUT /v1/cluster/snapshot.
type RestoreResponse struct {
	Index     uint64 `json:"index"` // of all restored instances
	Instances int    `json:"instances"`
	Services  int    `json:"services"`

	// RolloutsDisabled has the services that had automatic rollouts in the snapshot, and have none
	// now. A restore disables them only if it keeps the service's split, or while the cluster has a
	// node of version 0.1.
	RolloutsDisabled []string `json:"rollouts_disabled,omitempty"`
}
