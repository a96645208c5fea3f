package membership

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cluster/consensus"
	"github.com/musterhq/muster/cluster/consensus/workaround"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/store/raftlog"
)

// Recovery makes a stopped node the only voter of a new cluster, after its cluster has lost its
// quorum permanently. It is not safe for concurrent use.
type Recovery struct {
	dir      string
	identity *Identity
	rec      identityRecord
	store    *raftlog.Store
	log      *slog.Logger
	members  []peer.Member // of the latest configuration
	last     uint64        // index of the last log entry
	lastTerm uint64
}

// OpenRecovery opens the data directory of a stopped node.
// Like the start of a node, it cleans up after a crash; otherwise it changes nothing.
func OpenRecovery(dir string, log *slog.Logger) (*Recovery, error) {
	id, err := OpenIdentity(dir, nil, func(error) {}, log)
	if err != nil {
		return nil, err
	}
	rec := id.record()
	rec.ClusterID = id.ClusterID() // A node that has only voted to form its cluster may have entries already.
	if id.isNew || rec.ClusterID == "" {
		return nil, fmt.Errorf("%s is not the data directory of a cluster member", dir)
	}

	r := &Recovery{dir: dir, identity: id, rec: rec, log: log}
	r.store, err = raftlog.Open(raftlog.Config{
		DataDir:    dir,
		RaftID:     r.rec.RaftID,
		OnFailure:  func(error) {},
		Logger:     log,
		RaftLogger: consensus.RaftLogger(log),
	})
	if err != nil {
		return nil, err
	}
	if err := workaround.DeleteReplacedLog(r.store.Log(), r.store.Snapshots()); err != nil {
		return nil, errors.Join(err, r.store.Close())
	}
	if err := r.read(); err != nil {
		return nil, errors.Join(err, r.store.Close())
	}
	return r, nil
}

// read finds the last entry and the latest configuration, in the log or in the newest snapshot.
func (r *Recovery) read() error {
	snapshots, err := r.store.Snapshots().List()
	if err != nil {
		return err
	}
	if len(snapshots) > 0 {
		newest := snapshots[0]
		r.members = peer.MembersOf(newest.Configuration)
		r.last = newest.Index
		r.lastTerm = newest.Term
	}

	log := r.store.Log()
	first, err := log.FirstIndex()
	if err != nil {
		return err
	}
	last, err := log.LastIndex()
	if err != nil {
		return err
	}
	for index := max(first, r.last+1); index <= last && last > 0; index++ {
		var entry raft.Log
		if err := log.GetLog(index, &entry); err != nil {
			return err
		}
		if entry.Type == raft.LogConfiguration {
			r.members = peer.MembersOf(raft.DecodeConfiguration(entry.Data))
		}
		r.last = entry.Index
		r.lastTerm = entry.Term
	}

	if r.last == 0 {
		return fmt.Errorf("nothing to recover: %s contains neither a Raft log nor a snapshot", r.dir)
	}
	return nil
}

// Node returns the node itself. Its name and address are empty if it was removed from the cluster.
func (r *Recovery) Node() peer.Member {
	node, _ := peer.FindMember(r.members, r.rec.RaftID)
	node.RaftID = r.rec.RaftID
	return node
}

// Others returns the other nodes of the cluster.
func (r *Recovery) Others() []peer.Member {
	return slices.DeleteFunc(slices.Clone(r.members), func(m peer.Member) bool { return m.RaftID == r.rec.RaftID })
}

// ClusterID returns the id of the cluster that has lost its quorum.
func (r *Recovery) ClusterID() string { return r.rec.ClusterID }

// Last returns the index and the term of the last log entry.
func (r *Recovery) Last() (index, term uint64) { return r.last, r.lastTerm }

// Recover makes the node the only voter of a new cluster with all its data, and returns the id of
// that cluster. The state machine must be empty; do not use it afterwards. After an error, Recover
// can be retried. It first checks that the node could start from its checkpoint, which is at index
// applied.
//
// The new id keeps the old nodes out: their logs may have other entries at the same indexes.
// Clients see from the id that the new cluster was recovered from theirs.
func (r *Recovery) Recover(applied uint64, machine func(clusterID string) raft.FSM) (clusterID string, err error) {
	if _, err := r.store.Recover(applied); err != nil {
		return "", err
	}
	clusterID = api.RecoveredClusterID(r.rec.ClusterID)
	err = r.identity.change(func(rec *identityRecord) error {
		*rec = identityRecord{RaftID: r.rec.RaftID, ClusterID: clusterID}
		return nil
	})
	if err != nil {
		return "", err
	}

	node := r.Node()
	if node.Name == "" { // The leader will write the real name and address.
		node.Name = node.RaftID
		node.PeerAddr = "127.0.0.1:0"
	}

	config := raft.DefaultConfig()
	config.LocalID = raft.ServerID(node.RaftID)
	config.Logger = consensus.RaftLogger(r.log)
	_, transport := raft.NewInmemTransport("") // Raft uses it only to encode addresses.
	configuration := raft.Configuration{Servers: []raft.Server{{ID: config.LocalID, Address: node.RaftAddress()}}}
	err = raft.RecoverCluster(
		config, machine(clusterID), r.store.Log(), r.store.Stable(), r.store.Snapshots(), transport, configuration,
	)
	if err != nil {
		return "", fmt.Errorf("reset Raft configuration to a single voter: %w", err)
	}
	return clusterID, nil
}

// Close closes the files.
func (r *Recovery) Close() error { return r.store.Close() }
