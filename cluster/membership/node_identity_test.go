package membership

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/oklog/ulid/v2"

	"github.com/musterhq/muster/cluster/peer"
)

// newIdentity returns the identity in a data directory, and creates it if there is none.
func newIdentity(t *testing.T, dir string) *Identity {
	t.Helper()
	id, err := OpenIdentity(dir, nil, func(err error) { t.Error(err) }, nil)
	if err == nil {
		err = id.Save()
	}
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func TestIdentityIsCreatedOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first, err := OpenIdentity(dir, nil, nil, nil)
	if err != nil || !first.isNew {
		t.Fatalf("new: %t, error %v, want a new identity", first.isNew, err)
	}
	if _, err := os.Stat(first.path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the file exists before save: %v", err)
	}
	if err := first.Save(); err != nil {
		t.Fatal(err)
	}
	if _, err := ulid.ParseStrict(first.record().RaftID); err != nil {
		t.Errorf("the id %q: %v", first.record().RaftID, err)
	}
	if again := newIdentity(t, dir); again.isNew || !cmp.Equal(again.record(), first.record()) {
		t.Errorf("created as %+v, read as %+v, want the same", first.record(), again.record())
	}
	if other := newIdentity(t, t.TempDir()); other.record().RaftID == first.record().RaftID {
		t.Error("two data directories have the same id")
	}
}

func TestBootstrapVoteIsFinal(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	id := newIdentity(t, dir)
	vote := bootstrapVote{
		ClusterID: "A", Voters: []peer.Member{{RaftID: "1", Name: "n1", PeerAddr: "p1"}, {RaftID: "2"}},
	}
	if id.FormedCluster() {
		t.Error("the node has formed a cluster before it has voted")
	}
	for _, restarted := range []bool{false, true} {
		if err := id.storeVote(vote); err != nil || id.FormedCluster() == restarted {
			t.Errorf("restarted %t: error %v, formed the cluster: %t, want %t", restarted, err,
				id.FormedCluster(), !restarted)
		}
		for name, other := range map[string]bootstrapVote{
			"another cluster": {ClusterID: "B", Voters: vote.Voters},
			"other servers":   {ClusterID: "A", Voters: vote.Voters[:1]},
			"another order":   {ClusterID: "A", Voters: []peer.Member{vote.Voters[1], vote.Voters[0]}},
		} {
			if err := id.storeVote(other); err == nil {
				t.Errorf("restarted %t: the node also voted for %s", restarted, name)
			}
		}
		if err := id.storeCluster("B"); err == nil {
			t.Errorf("restarted %t: the node joined another cluster", restarted)
		}
		if got := id.record(); id.ClusterID() != "A" || got.ClusterID != "" || !got.Vote.equal(vote) {
			t.Errorf("restarted %t: %+v, want only a vote for A", restarted, got)
		}
		id = newIdentity(t, dir)
	}
}

func TestIdentityKeepsItsCluster(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	id := newIdentity(t, dir)
	if err := id.storeCluster("A"); err != nil || id.FormedCluster() {
		t.Fatalf("error %v, formed the cluster: %t, want false", err, id.FormedCluster())
	}
	for range 2 { // before and after a restart
		if got := id.record(); got.ClusterID != "A" || got.Vote != nil {
			t.Errorf("got %+v, want cluster A and no vote", got)
		}
		if err := errors.Join(id.storeCluster("A"), id.storeVote(bootstrapVote{ClusterID: "A"})); err != nil {
			t.Errorf("the same cluster again: %v", err)
		}
		for name, err := range map[string]error{
			"join": id.storeCluster("B"), "no id": id.storeCluster(""),
			"vote": id.storeVote(bootstrapVote{ClusterID: "B"}),
		} {
			if err == nil {
				t.Errorf("%s: the node left its cluster", name)
			}
		}
		id = newIdentity(t, dir)
	}
}

// After a failed write, the content of the file is unknown. So the node must stop, and must not rely on the change.
func TestFailedIdentityWriteStopsTheNode(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	before := newIdentity(t, dir).record()
	var failure error
	id, err := OpenIdentity(dir, nil, func(err error) { failure = err }, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.Remove(id.path), os.Mkdir(id.path, 0o700)); err != nil { // No file can replace it.
		t.Fatal(err)
	}
	if err := id.storeVote(bootstrapVote{ClusterID: "A"}); err == nil || failure == nil {
		t.Errorf("the vote returned %v, and the node got the error %v, want two errors", err, failure)
	}
	if !cmp.Equal(id.record(), before) {
		t.Errorf("the identity is %+v, want %+v", id.record(), before)
	}
}

func TestCorruptedIdentityFilePreventsTheStart(t *testing.T) {
	t.Parallel()
	const corrupted, newer = "is corrupted", "upgrade Muster"
	b, err := encodeIdentity(identityRecord{RaftID: "01X", ClusterID: "A"})
	if err != nil {
		t.Fatal(err)
	}
	whole := string(b)
	for _, c := range []struct{ name, content, message string }{
		{"empty", ``, corrupted},
		{"cut off", whole[:len(whole)/2], corrupted},
		{"without a checksum", `{"format":1,"node":{"raft_id":"01X"}}`, corrupted},
		{"without a node", `{"format":1}`, corrupted},
		{"without a format", strings.Replace(whole, `"format": 1`, `"format": 0`, 1), corrupted},
		{"no object", `[]`, corrupted},
		{"a newer format", strings.Replace(whole, `"format": 1`, `"format": 2`, 1), newer},
		{"a newer format with other fields", `{"format":3,"raft_id":{"v":1},"servers":7}`, newer},
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, "node.json")
		if err := os.WriteFile(path, []byte(c.content), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := OpenIdentity(dir, nil, nil, nil)
		text := fmt.Sprint(err)
		if !strings.Contains(text, c.message) || !strings.Contains(text, path) || strings.ContainsAny(text, "\n%") {
			t.Errorf("%s: error %v, want one line with the path and %q", c.name, err, c.message)
		}
		if b, _ := os.ReadFile(path); string(b) != c.content {
			t.Errorf("%s: the file was changed to %s", c.name, b)
		}
	}
}

// A flipped bit could turn this node into another one, or into a member of another cluster.
func TestFlippedBitInTheIdentityFileIsDetected(t *testing.T) {
	t.Parallel()
	want := identityRecord{RaftID: "01J0NODE", Vote: &bootstrapVote{
		ClusterID: "01J0CLUSTER", Voters: []peer.Member{{RaftID: "01J0NODE", Name: "n1", PeerAddr: "127.0.0.1:7301"}},
	}}
	content, err := encodeIdentity(want)
	if err != nil {
		t.Fatal(err)
	}
	for at := range content {
		for bit := range 8 {
			corrupted := bytes.Clone(content)
			corrupted[at] ^= 1 << bit
			if got, err := decodeIdentity(corrupted); err == nil && !cmp.Equal(got, want) {
				t.Fatalf("with %q for %q at %d: %+v, want %+v", corrupted[at], content[at], at, got, want)
			}
		}
		if _, err := decodeIdentity(content[:at]); err == nil && at < len(content)-1 {
			t.Errorf("cut to %d bytes, the file is accepted", at)
		}
	}
}

// A later version may add fields without a new format.
func TestUnknownFieldsInTheIdentityFileAreIgnored(t *testing.T) {
	t.Parallel()
	const node = `{"raft_id": "01J0NODE", "cluster_id": "01J0CLUSTER", "later": [1, 2]}`
	sum, err := checksumOf([]byte(node))
	if err != nil {
		t.Fatal(err)
	}
	rec, err := decodeIdentity([]byte(`{"format": 1, "checksum": "` + sum + `", "node": ` + node + `, "more": true}`))
	if err != nil || rec.RaftID != "01J0NODE" || rec.ClusterID != "01J0CLUSTER" {
		t.Errorf("%+v, error %v, want 01J0NODE of 01J0CLUSTER", rec, err)
	}
}

func TestNodeThatHasSeenAClusterOnlyVotesByForce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	id := newIdentity(t, dir)
	if id.storeSeen("") || !id.storeSeen("A") || id.storeSeen("A") {
		t.Error("a cluster is news once")
	}
	for i := range 2 * maxSeenClusters {
		id.storeSeen(fmt.Sprint(i))
	}
	id = newIdentity(t, dir)
	if seenClusters := id.record().SeenClusters; len(seenClusters) != maxSeenClusters || seenClusters[0] != "A" {
		t.Errorf("after a restart, the node has seen %v, want %d clusters, A first", seenClusters, maxSeenClusters)
	}
	vote := bootstrapVote{ClusterID: "B"}
	if err := id.storeVote(vote); err == nil {
		t.Error("the node has voted to form a cluster beside another")
	}
	vote.Forced = true
	if err := errors.Join(id.storeVote(vote), id.storeCluster("B")); err != nil {
		t.Error(err)
	}
	if id.storeSeen("C") || len(id.record().SeenClusters) > 0 {
		t.Errorf("a member has seen %v, want none", id.record().SeenClusters)
	}
}

// A voter gets entries as soon as the cluster has formed, which may be before it has stored its membership.
func TestNodeNamesTheClusterThatItHasVotedFor(t *testing.T) {
	t.Parallel()
	id, err := OpenIdentity(t.TempDir(), nil, func(error) {}, nil)
	if err == nil {
		err = id.storeVote(bootstrapVote{ClusterID: "A"})
	}
	if err != nil || id.ClusterID() != "A" || id.JoinedCluster() != "" {
		t.Errorf("the node names the cluster %q and has joined %q (%v), want A and none", id.ClusterID(),
			id.JoinedCluster(), err)
	}
}

func FuzzIdentity(f *testing.F) {
	file, _ := encodeIdentity(identityRecord{RaftID: "r1", ClusterID: "c"})
	f.Add(file)
	f.Add([]byte(`{"raft_id": "r1", "vote": {"cluster_id": "c", "voters": [{"raft_id": "r2"}]}}`))
	f.Fuzz(func(_ *testing.T, b []byte) {
		_, _ = decodeIdentity(b)
		sum, _ := checksumOf(b)
		withChecksum, _ := json.Marshal(identityFile{Format: identityFormat, Checksum: sum, Node: b})
		_, _ = decodeIdentity(withChecksum)
	})
}
