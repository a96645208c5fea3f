package peer

import (
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/store/diskspace"
)

// Info is how a node describes itself, in gossip and in its [Status].
// The JSON keys are short, because gossip carries only 512 bytes.
type Info struct {
	RaftID    string `json:"i,omitempty"`
	Name      string `json:"l"`           // must be unique among the live nodes
	ClusterID string `json:"c,omitempty"` // the cluster of which the node is a member

	// BootstrapExpect is how many voters must meet before the node forms a new cluster.
	// With 0, the node only joins.
	BootstrapExpect int `json:"e,omitempty"`

	NonVoter       bool `json:"r,omitempty"` // the node is a read replica, which never gets a vote
	CommandVersion int  `json:"k,omitempty"` // see [Member]

	HTTPAddr   string `json:"h"`
	HTTPS      bool   `json:"s,omitempty"`
	PeerAddr   string `json:"p"`
	GossipAddr string `json:"g,omitempty"` // "" until gossip has started
	DNSAddr    string `json:"n,omitempty"` // where the node listens for DNS; "" without DNS

	Zone       string            `json:"z,omitempty"`
	Datacenter string            `json:"d,omitempty"`
	Version    string            `json:"v,omitempty"`
	Meta       map[string]string `json:"m,omitempty"`
}

// Member returns the node as a member without a vote.
func (i Info) Member() Member {
	return Member{RaftID: i.RaftID, Name: i.Name, PeerAddr: i.PeerAddr, CommandVersion: i.CommandVersion}
}

// URL returns the base URL of the node's API, or "" if it is unknown.
func (i Info) URL() string {
	switch {
	case i.HTTPAddr == "":
		return ""
	case i.HTTPS:
		return "https://" + i.HTTPAddr
	default:
		return "http://" + i.HTTPAddr
	}
}

// Status is what a node reports about itself. Times are by its own clock.
type Status struct {
	Info       `json:"info"`
	RaftStatus `json:"raft"`

	StartedAt time.Time `json:"started_at"`
	Stopping  bool      `json:"stopping,omitempty"`
	Problem   string    `json:"problem,omitempty"` // a fault of the node itself, and what to do about it

	// AwaitsVote means that the node is meant to be a voter, and the leader has not confirmed its
	// vote yet.
	AwaitsVote bool `json:"awaits_vote,omitempty"`

	TLS *auth.Status `json:"tls,omitempty"` // nil if the node is insecure

	StateHash      string `json:"state_hash"`
	StateHashIndex uint64 `json:"state_hash_index"`

	// Links has "" for each member to which the node can connect, and the error for each to which
	// it can't. The keys are Raft ids. A member is missing while the node is not sure.
	Links map[string]string `json:"links"`
}

// RaftStatus is the part of a [Status] that describes Raft and the log.
type RaftStatus struct {
	State  string   `json:"state"` // see [api.Node.State]
	Term   uint64   `json:"term"`
	Voters []string `json:"voters"` // the Raft ids of the voters

	// Leader is the Raft id of the leader, if the node follows that leader and reaches it directly.
	Leader string `json:"leader,omitempty"`

	// LeaderCallsFail means that a call to the leader that the node follows has failed recently.
	LeaderCallsFail bool `json:"leader_calls_fail,omitempty"`

	LeaderSince time.Time     `json:"leader_since"` // when the leader last changed
	LastContact time.Duration `json:"last_contact"` // since the leader's last message, or else since the start

	AppliedIndex uint64 `json:"applied"`
	LastIndex    uint64 `json:"last_index"` // of the log

	// Current means that the node has applied all writes, except for the writes of the last
	// seconds.
	Current bool `json:"current"`

	// MissesWrites means that other nodes get new writes from a leader, and this node does not.
	MissesWrites bool `json:"misses_writes,omitempty"`

	CanLead    bool            `json:"can_lead"`              // the node knows no reason not to be the leader
	WriteError *EncodedError   `json:"write_error,omitempty"` // why writes through the node fail
	Transfer   *Transfer       `json:"transfer,omitempty"`    // the last transfer that has not failed
	Disk       diskspace.Usage `json:"disk"`
}

// Transfer describes a transfer of the leadership.
type Transfer struct {
	Term   uint64 `json:"term"` // the term of the leader that hands over
	Reason string `json:"reason"`
}
