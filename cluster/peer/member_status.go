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
	ClusterID string `json:"c,omitempty"` // of which the node is a member

	BootstrapExpect int  `json:"e,omitempty"` // it forms a new cluster when this many voters have met; with 0, it only joins
	NonVoter        bool `json:"r,omitempty"` // it is a read replica, which never gets a vote
	CommandVersion  int  `json:"k,omitempty"` // see [Member]

	HTTPAddr   string `json:"h"`
	HTTPS      bool   `json:"s,omitempty"`
	PeerAddr   string `json:"p"`
	GossipAddr string `json:"g,omitempty"` // "" until gossip has started
	DNSAddr    string `json:"n,omitempty"` // on which it listens; "" without DNS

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

	StartedAt  time.Time    `json:"started_at"`
	Stopping   bool         `json:"stopping,omitempty"`
	Problem    string       `json:"problem,omitempty"`     // a fault of the node itself, and what to do about it
	AwaitsVote bool         `json:"awaits_vote,omitempty"` // it is meant to be a voter, and the leader has not confirmed that yet
	TLS        *auth.Status `json:"tls,omitempty"`         // nil if the node is insecure

	StateHash      string `json:"state_hash"`
	StateHashIndex uint64 `json:"state_hash_index"`

	// Links has "" for each member to which the node can connect, and the error for each to which it can't. The keys
	// are Raft ids. A member is missing while the node is not sure.
	Links map[string]string `json:"links"`
}

// RaftStatus is the part of a [Status] that describes Raft and the log.
type RaftStatus struct {
	State  string   `json:"state"` // see [api.Node.State]
	Term   uint64   `json:"term"`
	Voters []string `json:"voters"` // their Raft ids

	Leader      string        `json:"leader,omitempty"` // its Raft id, if the node follows it and reaches it directly
	LeaderSince time.Time     `json:"leader_since"`     // when the leader last changed
	LastContact time.Duration `json:"last_contact"`     // since the leader's last message, or else since the start

	AppliedIndex uint64          `json:"applied"`
	LastIndex    uint64          `json:"last_index"`              // of the log
	Current      bool            `json:"current"`                 // the node has applied all writes but those of the last seconds
	MissesWrites bool            `json:"misses_writes,omitempty"` // other nodes get new writes from a leader, and this one does not
	CanLead      bool            `json:"can_lead"`                // its disk and its state allow it to be the leader
	WriteError   *EncodedError   `json:"write_error,omitempty"`   // why writes through the node fail
	Transfer     *Transfer       `json:"transfer,omitempty"`      // the last one that has not failed
	Disk         diskspace.Usage `json:"disk"`
}

// Transfer describes a transfer of the leadership.
type Transfer struct {
	Term   uint64 `json:"term"` // of that leader
	Reason string `json:"reason"`
}
