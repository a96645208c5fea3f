package membership

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/oklog/ulid/v2"
)

// newIdentity returns the identity in a data directory, and creates it if there is none.
func newIdentity(t *testing.T, dir string) *identity {
	t.Helper()
	id, err := openIdentity(dir, func(err error) { t.Error(err) })
	if err == nil {
		err = id.save()
	}
	if err != nil {
		t.Fatal(err)
	}
	return id
}

func TestIdentityIsCreatedOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first, err := openIdentity(dir, nil)
	if err != nil || !first.isNew {
		t.Fatalf("new: %t, error %v, want a new identity", first.isNew, err)
	}
	if _, err := os.Stat(first.path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the file exists before save: %v", err)
	}
	if err := first.save(); err != nil {
		t.Fatal(err)
	}
	if _, err := ulid.ParseStrict(first.get().RaftID); err != nil {
		t.Errorf("the id %q: %v", first.get().RaftID, err)
	}
	if again := newIdentity(t, dir); again.isNew || !cmp.Equal(again.get(), first.get()) {
		t.Errorf("created as %+v, read as %+v, want the same", first.get(), again.get())
	}
	if other := newIdentity(t, t.TempDir()); other.get().RaftID == first.get().RaftID {
		t.Error("two data directories have the same id")
	}
}

func TestBootstrapVoteIsFinal(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	id := newIdentity(t, dir)
	vote := bootstrapVote{ClusterID: "A", Servers: []Server{{RaftID: "1", Name: "n1", PeerAddr: "p1"}, {RaftID: "2"}}}
	if id.FormedCluster() {
		t.Error("the node has formed a cluster before it has voted")
	}
	for _, restarted := range []bool{false, true} {
		if err := id.vote(vote); err != nil || id.FormedCluster() == restarted {
			t.Errorf("restarted %t: error %v, formed the cluster: %t, want %t", restarted, err, id.FormedCluster(), !restarted)
		}
		for name, other := range map[string]bootstrapVote{
			"another cluster": {ClusterID: "B", Servers: vote.Servers},
			"other servers":   {ClusterID: "A", Servers: vote.Servers[:1]},
			"another order":   {ClusterID: "A", Servers: []Server{vote.Servers[1], vote.Servers[0]}},
		} {
			if err := id.vote(other); err == nil {
				t.Errorf("restarted %t: the node also voted for %s", restarted, name)
			}
		}
		if err := id.join("B"); err == nil {
			t.Errorf("restarted %t: the node joined another cluster", restarted)
		}
		if got := id.get(); id.ClusterID() != "A" || got.ClusterID != "" || !got.Vote.equal(vote) {
			t.Errorf("restarted %t: %+v, want only a vote for A", restarted, got)
		}
		id = newIdentity(t, dir)
	}
}

func TestIdentityKeepsItsCluster(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	id := newIdentity(t, dir)
	if err := id.join("A"); err != nil || id.FormedCluster() {
		t.Fatalf("error %v, formed the cluster: %t, want false", err, id.FormedCluster())
	}
	for range 2 { // before and after a restart
		if got := id.get(); got.ClusterID != "A" || got.Vote != nil {
			t.Errorf("got %+v, want cluster A and no vote", got)
		}
		if err := errors.Join(id.join("A"), id.vote(bootstrapVote{ClusterID: "A"})); err != nil {
			t.Errorf("the same cluster again: %v", err)
		}
		for name, err := range map[string]error{
			"join": id.join("B"), "no id": id.join(""), "vote": id.vote(bootstrapVote{ClusterID: "B"}),
		} {
			if err == nil {
				t.Errorf("%s: the node left its cluster", name)
			}
		}
		id = newIdentity(t, dir)
	}
}

func TestInterruptedIdentityWriteIsIgnored(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	id := newIdentity(t, dir)
	temporary := id.path + ".new"
	if err := os.WriteFile(temporary, []byte(`{"format":1,"raft_id":"half`+strings.Repeat("x", 4096)), 0o600); err != nil {
		t.Fatal(err)
	}
	again := newIdentity(t, dir)
	if _, err := os.Stat(temporary); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the temporary file: %v, want ErrNotExist", err)
	}
	if err := again.join("A"); err != nil {
		t.Error(err)
	}
	if got := newIdentity(t, dir).get(); got.ClusterID != "A" || got.RaftID != id.get().RaftID {
		t.Errorf("got %+v, want cluster A and the same Raft id", got)
	}
}

// After a failed write, the content of the file is unknown. So the node must stop, and must not rely on the change.
func TestFailedIdentityWriteStopsTheNode(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	before := newIdentity(t, dir).get()
	var failure error
	id, err := openIdentity(dir, func(err error) { failure = err })
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(id.path+".new", 0o700); err != nil { // in place of the temporary file
		t.Fatal(err)
	}
	if err := id.vote(bootstrapVote{ClusterID: "A"}); err == nil || failure == nil {
		t.Errorf("the vote returned %v, and the node got the error %v, want two errors", err, failure)
	}
	if !cmp.Equal(id.get(), before) {
		t.Errorf("the identity is %+v, want %+v", id.get(), before)
	}
}

func TestCorruptedIdentityFilePreventsTheStart(t *testing.T) {
	t.Parallel()
	const corrupted, newer = "let it join again", "start a newer muster"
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
		_, err := openIdentity(dir, nil)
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
		ClusterID: "01J0CLUSTER", Servers: []Server{{RaftID: "01J0NODE", Name: "n1", PeerAddr: "127.0.0.1:7301"}},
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
	if id.recordCluster("") || !id.recordCluster("A") || id.recordCluster("A") {
		t.Error("a cluster is news once")
	}
	for i := range 2 * maxSeenClusters {
		id.recordCluster(fmt.Sprint(i))
	}
	id = newIdentity(t, dir)
	if seenClusters := id.get().SeenClusters; len(seenClusters) != maxSeenClusters || seenClusters[0] != "A" {
		t.Errorf("after a restart, the node has seen %v, want %d clusters, A first", seenClusters, maxSeenClusters)
	}
	vote := bootstrapVote{ClusterID: "B"}
	if err := id.vote(vote); err == nil {
		t.Error("the node has voted to form a cluster beside another")
	}
	vote.Forced = true
	if err := errors.Join(id.vote(vote), id.join("B")); err != nil {
		t.Error(err)
	}
	if id.recordCluster("C") || len(id.get().SeenClusters) > 0 {
		t.Errorf("a member has seen %v, want none", id.get().SeenClusters)
	}
}

// A voter gets entries as soon as the cluster has formed, which may be before it has stored its membership.
func TestNodeNamesTheClusterThatItHasVotedFor(t *testing.T) {
	t.Parallel()
	id, err := openIdentity(t.TempDir(), func(error) {})
	if err == nil {
		err = id.vote(bootstrapVote{ClusterID: "A"})
	}
	if err != nil || id.ClusterID() != "A" || id.joinedCluster() != "" {
		t.Errorf("the node names the cluster %q and has joined %q (%v), want A and none", id.ClusterID(), id.joinedCluster(), err)
	}
}
