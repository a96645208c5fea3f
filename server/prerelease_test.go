package server

import (
	"archive/zip"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/bbolt"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/server/prerelease"
	"github.com/musterhq/muster/store/history"
)

// oldCluster has the stopped nodes of a cluster that commit e86f66c4 has run; see testdata/prerelease/write.sh. The
// checkpoint of the first node lacks the last three writes.
type oldCluster struct {
	*testing.T
	dir   string
	nodes []*testNode
}

func withOldCluster(t *testing.T, test func(c oldCluster)) {
	dir := t.TempDir()
	archive, err := zip.OpenReader("testdata/prerelease/e86f66c4.zip")
	if err == nil {
		err = errors.Join(os.CopyFS(dir, archive), archive.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
	stoppedAt, err := time.Parse(time.RFC3339, strings.TrimSpace(readText(t, dir, "stopped-at")))
	if err != nil {
		t.Fatal(err)
	}
	simulate(t, func(t *testing.T, network *testNetwork) {
		time.Sleep(time.Until(stoppedAt))
		c := oldCluster{T: t, dir: dir}
		for _, name := range []string{"n1", "n2", "n3"} {
			n := network.newNode(name)
			n.conf.TLSDir = filepath.Join(dir, "pki", name)
			n.conf.Join = []string{"127.0.0.1:7302", "127.0.0.2:7302"}
			copyDir(t, n.conf.DataDir, filepath.Join(dir, name))
			c.nodes = append(c.nodes, n)
		}
		test(c)
	})
}

// start starts nodes that form a quorum, or join one. Their leader then rewrites their Raft addresses.
func (c oldCluster) start(nodes ...*testNode) {
	c.Helper()
	if testutil.RaceDetector { // See needAddressChanges in package cluster.
		c.Skip("Raft has a data race here; make test runs this test without the race detector")
	}
	for _, n := range nodes {
		if err := n.tryStart(); err != nil {
			c.Fatal(err)
		}
	}
	for _, n := range nodes {
		testutil.Eventually(c, testTimeout, n.Ready)
		n.awaitStartRecords(nodes...)
	}
}

// get decodes the response to a request with the old cluster's token.
func (c oldCluster) get(n *testNode, path string, response any) {
	c.Helper()
	r, w := httptest.NewRequest("GET", path, nil), httptest.NewRecorder()
	r.RemoteAddr = "127.0.0.9:1024"
	r.Header.Set("Authorization", "Bearer "+strings.TrimSpace(readText(c.T, c.dir, "shop.token")))
	n.http.Handler().ServeHTTP(w, r)
	if err := json.Unmarshal(w.Body.Bytes(), response); err != nil || w.Code != 200 {
		c.Fatalf("GET %s: got %d %s", path, w.Code, w.Body)
	}
}

// wantConverted checks that all nodes have one state, with the content of the old one.
func (c oldCluster) wantConverted() {
	c.Helper()
	testutil.Eventually(c, testTimeout, func() error {
		var hashes []string
		for _, n := range c.nodes {
			hashes = append(hashes, fmt.Sprint(n.stateHash()))
		}
		if len(slices.Compact(hashes)) > 1 {
			return fmt.Errorf("the states differ: %q", hashes)
		}
		return nil
	})

	n := c.nodes[0]
	for _, service := range []string{"payments", "shop", "late", "checked"} {
		var got, want struct{ Instances []map[string]any }
		c.get(n, "/v1/services/"+service+"?status=any", &got)
		if err := json.Unmarshal([]byte(readText(c.T, c.dir, service+".json")), &want); err != nil {
			c.Fatal(err)
		}
		if diff := cmp.Diff(want, got); diff != "" || len(want.Instances) == 0 {
			c.Errorf("the instances of %s differ (-old +new):\n%s", service, diff)
		}
	}

	state := n.machine.State().Registry
	payments, shop := state.Policy("payments"), state.Policy("shop")
	got := fmt.Sprintln(payments.Split, payments.Access.Allow, payments.Access.Enforce, payments.RolloutDuration(),
		shop.Split, shop.Timeout, *shop.Retries, shop.Routes[0].Prefix)
	if want := "2=0% [billing* shop] true 0s 1=90.5% 3s 0 /a\n"; got != want {
		c.Errorf("the policies have %q, want %q", got, want)
	}
}

func TestClusterFromBeforeTheFirstReleaseIsConverted(t *testing.T) {
	// The node that is behind takes part in the election, or returns later.
	for name, order := range map[string][]int{"n1 first": {0, 1, 2}, "n1 last": {2, 1, 0}} {
		t.Run(name, func(t *testing.T) {
			withOldCluster(t, func(c oldCluster) {
				c.start(c.nodes[order[0]], c.nodes[order[1]])
				c.start(c.nodes[order[2]])
				c.wantConverted()
				for _, n := range c.nodes {
					if starts := n.recordedStarts(n.conf.ID); starts[0].AfterCrash {
						c.Errorf("%s has recorded a crash, want a clean stop", n.conf.ID)
					}
					n.stop()
				}

				c.start(c.nodes...)
				c.wantConverted()
				for _, n := range c.nodes {
					if count := strings.Count(n.log.String(), "converted data"); count != 1 {
						c.Errorf("%s has converted its data %d times, want once", n.conf.ID, count)
					}
				}
			})
		})
	}
}

func TestHistoryFromBeforeTheFirstReleaseIsConverted(t *testing.T) {
	withOldCluster(t, func(c oldCluster) {
		c.start(c.nodes...)
		var response api.TransitionList
		c.get(c.nodes[0], "/v1/transitions", &response)
		var got []string
		for _, transition := range response.Transitions {
			got = append(got, transition.Message)
		}
		want := strings.Split(strings.TrimSpace(readText(t, "testdata/prerelease/history.txt")), "\n")
		if diff := cmp.Diff(want, got); diff != "" {
			c.Errorf("the history differs (-want +got):\n%s", diff)
		}
		first := response.Transitions[len(got)-1].By
		if first.Token != "shop" || len(first.TokenID) != 16 {
			c.Errorf("the first record is by %+v, want the token shop with its ID", first)
		}
	})
}

func TestInterruptedConversionIsRepeated(t *testing.T) {
	withOldCluster(t, func(c oldCluster) {
		for _, n := range c.nodes { // The process dies before it has removed the checkpoint.
			if err := prerelease.ConvertDataDir(n.conf.DataDir, n.path(checkpointName), n.conf.Logger); err != nil {
				c.Fatal(err)
			}
		}
		// A node that has just installed a snapshot has a checkpoint that is older than its log.
		testutil.WriteFile(c, c.nodes[1].path(checkpointName), readText(c.T, c.nodes[0].path(checkpointName)))
		time.Sleep(time.Second) // The name of a snapshot contains the time.
		c.start(c.nodes...)
		c.wantConverted()
	})
}

// filesOf returns the content of a node's checkpoint and snapshots.
func filesOf(n *testNode) map[string]string {
	files := map[string]string{}
	_ = filepath.WalkDir(n.conf.DataDir, func(path string, entry fs.DirEntry, err error) error {
		// Every start writes its process ID to the lock, and marks the log as open.
		if err == nil && !entry.IsDir() && entry.Name() != "lock" && entry.Name() != "raft.db" {
			files[path] = readText(n.t, path)
		}
		return err
	})
	return files
}

// Slow: the leader waits before it replaces the member whose directory was emptied.
func TestOldNodeWithUnappliedWritesIsLeftAlone(t *testing.T) {
	withOldCluster(t, func(c oldCluster) {
		n := c.nodes[1]
		copyDir(c.T, n.conf.DataDir, filepath.Join(c.dir, "killed"))
		before := filesOf(n)
		for range 2 { // The second try shows that the log still has the write.
			if err := n.tryStart(); !errors.Is(err, prerelease.ErrUnappliedWrites) {
				c.Fatalf("got %v, want ErrUnappliedWrites", err)
			}
		}
		if !cmp.Equal(filesOf(n), before) {
			c.Error("the files have changed")
		}

		c.start(c.nodes[0], c.nodes[2])
		if err := os.RemoveAll(n.conf.DataDir); err != nil {
			c.Fatal(err)
		}
		c.start(n)
		c.wantConverted()
	})
}

func TestOldCheckpointThatLacksARecordIsNotConverted(t *testing.T) {
	withOldCluster(t, func(c oldCluster) {
		n := c.nodes[0]
		db, err := bbolt.Open(n.path(checkpointName), 0o600, nil)
		if err == nil {
			err = errors.Join(db.Update(func(tx *bbolt.Tx) error {
				key, _ := tx.Bucket([]byte("history")).Cursor().Last()
				return tx.Bucket([]byte("history")).Delete(key)
			}), db.Close())
		}
		if err != nil {
			c.Fatal(err)
		}
		if err := n.tryStart(); err == nil || !strings.Contains(err.Error(), "state hash") {
			c.Errorf("got %v, want an error about the state hash", err)
		}
	})
}

func TestOldDataThatCannotBeConvertedIsNamed(t *testing.T) {
	withOldCluster(t, func(c oldCluster) {
		recovery, err := OpenRecovery(c.nodes[0].conf.DataDir, slog.New(slog.DiscardHandler))
		if err != nil {
			c.Fatal(err)
		}
		_, err = recovery.Recover()
		if err := errors.Join(err, recovery.Close()); !errors.Is(err, history.ErrPrerelease) {
			c.Errorf("a recovery: got %v, want ErrPrerelease", err)
		}

		n := c.nodes[1]
		remove(c.T, n.path(checkpointName))
		if err := n.tryStart(); err == nil || !strings.Contains(err.Error()+n.log.String(), "before 0.1") {
			c.Errorf("without a checkpoint: got %v, want that the old version is named", err)
		}
	})
}
