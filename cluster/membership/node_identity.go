package membership

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/oklog/ulid/v2"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/durable"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/diskstall"
)

// Identity is the node's identity in the file node.json. The Raft id belongs to the data directory,
// because the log and the votes are stored there. The node's name may change. The methods can be
// called concurrently.
type Identity struct {
	path   string
	isNew  bool // the file does not exist yet
	failed func(error)
	stalls *diskstall.Monitor
	log    *slog.Logger

	lastSeen atomic.Pointer[clusterContact]

	writing sync.Mutex // held during a change; readers do not wait for the disk

	mu     sync.Mutex
	rec    identityRecord
	formed bool // this process took part in forming the cluster
}

type identityRecord struct {
	RaftID    string         `json:"raft_id"`
	ClusterID string         `json:"cluster_id,omitempty"` // set when the node is a member
	Vote      *bootstrapVote `json:"vote,omitempty"`       // set until the cluster has formed

	// SeenClusters has the clusters that the node has seen while it was a member of none. The node
	// then forms no new cluster, even if the nodes of these clusters are down: it may have lost its
	// disk, and they may have its data.
	SeenClusters []string `json:"seen_clusters,omitempty"`
}

// maxSeenClusters limits identityRecord.SeenClusters, because everyone who reaches the ports can
// name clusters. Dropping further clusters is safe, because one entry already keeps the node from
// forming a cluster.
const maxSeenClusters = 8

// isNews reports whether the node must store that a cluster exists.
func (r identityRecord) isNews(clusterID string) bool {
	if clusterID == "" || r.ClusterID != "" {
		return false
	}
	if r.Vote != nil && r.Vote.ClusterID == clusterID {
		return false
	}
	return len(r.SeenClusters) < maxSeenClusters && !slices.Contains(r.SeenClusters, clusterID)
}

// bootstrapVote is a node's vote to form a new cluster of these voters.
// A data directory votes once.
type bootstrapVote struct {
	ClusterID string        `json:"cluster_id"`
	Voters    []peer.Member `json:"voters"`

	// Forced means that an operator forms the cluster even if the voters have seen other clusters.
	Forced bool `json:"forced,omitempty"`
}

func (v bootstrapVote) equal(other bootstrapVote) bool {
	return v.ClusterID == other.ClusterID && slices.Equal(v.Voters, other.Voters)
}

// OpenIdentity reads the identity in a data directory. If there is none, it returns a new one,
// which [Identity.Save] writes. The function failed is called when a write fails, because the
// content of the file is unknown then. The monitor may be nil.
func OpenIdentity(dir string, stalls *diskstall.Monitor, failed func(error), log *slog.Logger) (*Identity, error) {
	id := &Identity{path: filepath.Join(dir, "node.json"), stalls: stalls, failed: failed, log: log}
	b, err := os.ReadFile(id.path)
	if errors.Is(err, os.ErrNotExist) {
		id.isNew = true
		id.rec = identityRecord{RaftID: ulid.Make().String()}
		return id, nil
	}
	if err != nil {
		return nil, err
	}
	if id.rec, err = decodeIdentity(b); err != nil {
		return nil, fmt.Errorf("%s %w", id.path, err)
	}
	return id, nil
}

// IsNew reports whether the data directory had no identity when it was opened.
func (id *Identity) IsNew() bool { return id.isNew }

// Save writes a new identity. Call it after the log was created: an identity without a log means
// that the log was lost.
func (id *Identity) Save() error {
	if !id.isNew {
		return nil
	}
	return id.change(func(*identityRecord) error { return nil })
}

func (id *Identity) record() identityRecord {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.rec
}

// RaftID returns the id of this data directory in Raft.
func (id *Identity) RaftID() string { return id.record().RaftID }

// JoinedCluster returns the id of the cluster, or "" if the node is no member yet.
func (id *Identity) JoinedCluster() string { return id.record().ClusterID }

// ClusterID returns the id of the cluster that the node has joined, or has voted to form. A node
// that has done neither has applied no entry, and the id is "".
func (id *Identity) ClusterID() string {
	rec := id.record()
	if rec.ClusterID == "" && rec.Vote != nil {
		return rec.Vote.ClusterID
	}
	return rec.ClusterID
}

// canVote returns an error if the node must not vote to form a cluster: it has another cluster or
// vote, or it has seen another cluster.
func (r identityRecord) canVote(v bootstrapVote) error {
	blockedBySeenCluster := r.Vote == nil && len(r.SeenClusters) > 0 && !v.Forced
	switch {
	case r.ClusterID == v.ClusterID:
		return nil
	case r.ClusterID != "":
		return fault.Conflictf("node is already a member of cluster %s", r.ClusterID)
	case r.Vote != nil && !r.Vote.equal(v):
		return fault.Conflictf("node has already agreed to bootstrap cluster %s", r.Vote.ClusterID)
	case blockedBySeenCluster:
		return fault.Conflictf("node previously discovered cluster %s and will not bootstrap a new cluster. %s",
			strings.Join(r.SeenClusters, " and "), seenClusterAdvice)
	}
	return nil
}

// storeSeen stores that a cluster exists, if the node is a member of none.
// It reports whether that was news.
func (id *Identity) storeSeen(clusterID string) bool {
	if !id.record().isNews(clusterID) {
		return false
	}
	err := id.change(func(rec *identityRecord) error {
		if !rec.isNews(clusterID) {
			return errors.New("cluster is already known")
		}
		rec.SeenClusters = append(slices.Clone(rec.SeenClusters), clusterID)
		return nil
	})
	return err == nil
}

// storeVote stores a vote to form a cluster, unless canVote returns an error.
func (id *Identity) storeVote(v bootstrapVote) error {
	return id.change(func(rec *identityRecord) error {
		if err := rec.canVote(v); err != nil || rec.ClusterID != "" {
			return err
		}
		rec.Vote = &v
		return nil
	})
}

// FormedCluster reports whether this process has voted to form its cluster.
// If so, the cluster is newer than this process, so no earlier process of this node can have had
// clients.
func (id *Identity) FormedCluster() bool {
	id.mu.Lock()
	defer id.mu.Unlock()
	return id.formed
}

// storeCluster stores that the node is a member of a cluster.
func (id *Identity) storeCluster(clusterID string) error {
	return id.change(func(rec *identityRecord) error {
		switch {
		case clusterID == "":
			return errors.New("missing cluster ID")
		case rec.ClusterID != "" && rec.ClusterID != clusterID:
			return fmt.Errorf("this node holds the data of cluster %s and cannot join cluster %s",
				rec.ClusterID, clusterID)
		case rec.Vote != nil && rec.Vote.ClusterID != clusterID:
			return fmt.Errorf("this node is already bootstrapping cluster %s and cannot join cluster %s",
				rec.Vote.ClusterID, clusterID)
		}
		rec.ClusterID = clusterID
		rec.Vote = nil
		rec.SeenClusters = nil
		return nil
	})
}

// change edits a copy of the record and writes it to the file.
// Readers see the new record only after the write.
func (id *Identity) change(edit func(*identityRecord) error) error {
	id.writing.Lock()
	defer id.writing.Unlock()
	rec := id.record()
	if err := edit(&rec); err != nil {
		return err
	}

	b, err := encodeIdentity(rec)
	if err == nil {
		err = id.stalls.Watch(id.path, func() error { return durable.WriteFile(id.path, b, 0o600) })
	}
	if err != nil {
		err = fmt.Errorf("write node identity: %w", err)
		id.failed(err)
		return err
	}

	id.mu.Lock()
	defer id.mu.Unlock()
	if id.rec.Vote == nil && rec.Vote != nil {
		id.formed = true
	}
	id.rec = rec
	return nil
}

// identityFormat is the version of the file. A binary must not use a data directory with a higher
// version.
const identityFormat = 1

// identityFile is the content of the file. The checksum detects flipped bits, which could turn one
// node into another.
type identityFile struct {
	Format   int             `json:"format"`
	Checksum string          `json:"checksum"` // CRC32C of the record without white space
	Node     json.RawMessage `json:"node"`
}

func checksumOf(node []byte) (string, error) {
	var compact bytes.Buffer
	if err := json.Compact(&compact, node); err != nil {
		return "", err
	}
	return fmt.Sprintf("%08x", codec.Checksum(compact.Bytes())), nil
}

func encodeIdentity(rec identityRecord) ([]byte, error) {
	node, err := json.Marshal(rec)
	if err != nil {
		return nil, err
	}
	sum, err := checksumOf(node)
	if err != nil {
		return nil, err
	}
	b, err := json.MarshalIndent(identityFile{Format: identityFormat, Checksum: sum, Node: node}, "", "  ")
	return append(b, '\n'), err
}

func decodeIdentity(b []byte) (identityRecord, error) {
	var file identityFile
	err := json.Unmarshal(b, &file)
	if err == nil && file.Format > identityFormat { // The rest of a newer format may have another meaning.
		return identityRecord{}, fmt.Errorf("uses format %d, but this version of Muster only supports up to %d; "+
			"upgrade Muster to use this data directory", file.Format, identityFormat)
	}
	var rec identityRecord
	if err == nil {
		rec, err = file.record()
	}
	if err != nil {
		return identityRecord{}, fmt.Errorf("is corrupted (%w): "+
			"remove this node from the cluster and let it rejoin with an empty data directory", err)
	}
	return rec, nil
}

func (f identityFile) record() (rec identityRecord, err error) {
	if f.Format < 1 {
		return rec, errors.New("missing format version")
	}
	sum, err := checksumOf(f.Node)
	if err != nil {
		return rec, err
	}
	if sum != f.Checksum {
		return rec, errors.New("checksum mismatch")
	}
	if err := json.Unmarshal(f.Node, &rec); err != nil {
		return rec, err
	}
	if rec.RaftID == "" {
		return rec, errors.New("missing Raft ID")
	}
	return rec, nil
}
