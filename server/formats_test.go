package server

import (
	"encoding/json"
	"io/fs"
	"maps"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/testutil"
)

// formatsDir has a directory for each version, with files that all later versions must read; see
// docs/decisions/0028-fixed-formats.md. If a test in this file fails for a released version, change the code and not
// the files.
const formatsDir = "testdata/formats"

// storedSecret belongs to an operator's token in the files of every version.
const storedSecret = "muster_ONLYFORTESTS"

// storedContent is the file content.json of a version. It describes the data directory and the backup beside it.
type storedContent struct {
	Time      time.Time `json:"time"` // after the stop of the node
	ClusterID string    `json:"cluster_id"`
	RaftID    string    `json:"raft_id"`
	Index     uint64    `json:"index"`
	StateHash string    `json:"state_hash"`

	// The node's responses to GET requests, by path. A later version may add fields.
	InBackup    map[string]any `json:"in_backup"`
	NotInBackup map[string]any `json:"not_in_backup"`
}

// forEachVersion runs a test with a stopped node at the time when the files of a version were written. So no lease,
// token or maintenance has ended since.
func forEachVersion(t *testing.T, test func(t *testing.T, n *testNode, dir string, want storedContent)) {
	dirs, err := filepath.Glob(filepath.Join(formatsDir, "[^.]*"))
	if err != nil || len(dirs) == 0 {
		t.Fatalf("%s has the versions %q and the error %v, want at least one", formatsDir, dirs, err)
	}
	for _, dir := range dirs {
		t.Run(filepath.Base(dir), func(t *testing.T) {
			var want storedContent
			if err := json.Unmarshal([]byte(readText(t, dir, "content.json")), &want); err != nil {
				t.Fatal(err)
			}
			simulate(t, func(t *testing.T, network *testNetwork) {
				time.Sleep(time.Until(want.Time))
				test(t, network.newFormatsNode(), dir, want)
			})
		})
	}
}

// newFormatsNode returns a stopped, secure node. It takes no Raft snapshot, and its health checks reach nothing.
func (w *testNetwork) newFormatsNode() *testNode {
	n := w.newNode("n1")
	n.conf.TLSDir = filepath.Join(testutil.NewPKI(w.t), "n1")
	n.conf.SnapshotThreshold, n.conf.TrailingLogs = 0, 1
	n.conf.CheckDeny = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	return n
}

func readText(t *testing.T, path ...string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// words matches two words with a space between them. The fixtures use single words for all text from outside.
var words = regexp.MustCompile(`[ -~]*[A-Za-z]{2}[,:;]? [A-Za-z]{2}[a-z][ -~]*`)

// wantNoSentences checks every byte of the files in a directory, so that it also covers fields that no API shows.
func wantNoSentences(t *testing.T, dir string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || entry.Name() == ".gitattributes" {
			return err
		}
		if found := words.FindAllString(readText(t, path), 5); found != nil {
			t.Errorf("%s contains %q: store codes and figures, and put them into words in node/timeline", path, found)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// test/architecture also runs the tests of this file with every message of the product changed.
func TestStoredFilesContainNoSentence(t *testing.T) { wantNoSentences(t, formatsDir) }

func TestCheckpointOfEveryVersionIsRead(t *testing.T) {
	forEachVersion(t, func(t *testing.T, n *testNode, dir string, want storedContent) {
		copyDir(t, n.conf.DataDir, filepath.Join(dir, "data"))
		n.mustStart()
		if _, replayed := n.machine.HashAt(want.Index - 1); replayed {
			t.Error("the node has replayed the log, want that it starts from the checkpoint")
		}
		n.wantStored(want)
	})
}

func TestRaftSnapshotAndLogOfEveryVersionAreRead(t *testing.T) {
	forEachVersion(t, func(t *testing.T, n *testNode, dir string, want storedContent) {
		copyDir(t, n.conf.DataDir, filepath.Join(dir, "data"))
		if err := os.Remove(n.path(checkpointName)); err != nil {
			t.Fatal(err)
		}
		n.mustStart()
		n.wantStored(want)
	})
}

func TestBackupOfEveryVersionIsRestored(t *testing.T) {
	forEachVersion(t, func(t *testing.T, n *testNode, dir string, want storedContent) {
		tlsDir := n.conf.TLSDir
		n.conf.TLSDir = "" // A new cluster has no token yet.
		n.mustStart()
		n.request(200, "PUT /v1/cluster/snapshot?tokens=restore", readText(t, dir, "backup.snapshot"))
		n.stop()
		n.conf.TLSDir = tlsDir
		n.mustStart()
		n.wantResponses(want.InBackup, // without the fields that a restore changes
			"create_index", "modify_index", "incarnation", "CreateIndex", "ModifyIndex", "registration_id", "preserved")
	})
}

// wantStored checks a node that has started on the data directory of a version.
func (n *testNode) wantStored(want storedContent) {
	n.t.Helper()
	n.wantQuarantine("")
	if self := n.node.Self(); self.ClusterID != want.ClusterID || self.RaftID != want.RaftID {
		n.t.Errorf("this is node %s of cluster %s, want node %s of cluster %s", self.RaftID, self.ClusterID,
			want.RaftID, want.ClusterID)
	}
	// During an upgrade, nodes of two versions compare their hashes, and a node with another hash stops.
	if hash, _ := n.machine.HashAt(want.Index); hash.String() != want.StateHash {
		n.t.Errorf("the state hash at index %d is %s, want %s", want.Index, hash, want.StateHash)
	}
	n.wantResponses(want.InBackup)
	n.wantResponses(want.NotInBackup)
	n.writeWithKey() // The instance exists, so only the stored result has this status.
}

// writeWithKey sends a write whose idempotency key is in the data directory of every version.
func (n *testNode) writeWithKey() {
	n.t.Helper()
	n.request(201, "PUT /v1/services/keyed/instances/k1", `{"address": "127.0.0.2", "port": 1}`,
		"Idempotency-Key", "stored", "If-None-Match", "*")
}

// wantResponses compares the responses of the node with those in content.json, except for some fields.
func (n *testNode) wantResponses(want map[string]any, except ...string) {
	n.t.Helper()
	ignored := cmp.FilterPath(func(p cmp.Path) bool {
		entry, ok := p.Last().(cmp.MapIndex)
		if !ok {
			return false
		}
		stored, _ := entry.Values()
		return !stored.IsValid() || slices.Contains(except, entry.Key().String())
	}, cmp.Ignore())
	if diff := cmp.Diff(want, n.responses(slices.Collect(maps.Keys(want))...), ignored); diff != "" || len(want) == 0 {
		n.t.Errorf("the responses differ from the %d stored ones (-stored +got):\n%s", len(want), diff)
	}
}

// responses returns the responses to GET requests by their paths.
// It omits the index of a response, which grows with each start, and what a node puts into words.
func (n *testNode) responses(paths ...string) map[string]any {
	n.t.Helper()
	responses := map[string]any{}
	for _, path := range paths {
		var response any
		if err := json.Unmarshal([]byte(n.request(200, "GET "+path, "")), &response); err != nil {
			n.t.Fatal(err)
		}
		if object, ok := response.(map[string]any); ok {
			delete(object, "index")
		}
		responses[path] = withoutWording(response)
	}
	return responses
}

// withoutWording removes the messages from a decoded response, and the texts of the checks that Consul's API only
// appears to have. They may change in any version.
func withoutWording(value any) any {
	switch value := value.(type) {
	case []any:
		for _, element := range value {
			withoutWording(element)
		}
	case map[string]any:
		delete(value, "message")
		delete(value, "warning")
		if id := value["CheckID"]; id == "serfHealth" || id == "_node_maintenance" {
			delete(value, "Name")
			delete(value, "Output")
		}
		for _, field := range value {
			withoutWording(field)
		}
	}
	return value
}

// request sends a request such as "GET /v1/me" with the stored token, and returns the body.
// Headers are pairs of name and value.
func (n *testNode) request(status int, line, body string, headers ...string) string {
	n.t.Helper()
	method, path, _ := strings.Cut(line, " ")
	r, w := httptest.NewRequest(method, path, strings.NewReader(body)), httptest.NewRecorder()
	r.RemoteAddr = "127.0.0.9:1024"
	r.Header.Set("Authorization", "Bearer "+storedSecret)
	r.Header.Set("User-Agent", "formats")
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	n.http.Handler().ServeHTTP(w, r)
	if w.Code != status {
		n.t.Fatalf("%s: got %d %s, want %d", line, w.Code, w.Body, status)
	}
	return w.Body.String()
}
