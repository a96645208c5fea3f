package faults

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
	"github.com/musterhq/muster/test/workload"
)

const (
	pausedInstances = 4  // written while the old leader is paused
	pausedReads     = 32 // sent to the old leader
)

// The leader is paused, and the next leader acknowledges writes. The old leader then finds reads of these writes in its
// sockets. For a moment it still believes that it is the leader.
func TestPausedLeaderServesNoStaleRead(t *testing.T) {
	c := testcluster.StartProcesses(t, 3)
	random := testutil.NewRand(t)
	writeVersion(t, c.Nodes[0], 0)
	// Stale reads need followers whose old responses the paused leader finds when it continues.
	w := workload.StartWriters(t, c, workload.Options{Writers: 24})
	n := trials(t, 2)
	fresh, stale, failed, staleTrials := 0, 0, 0, 0
	for version := 1; version <= n; version++ {
		awaitRandomMoment(w, random)
		staleBefore := stale
		old := c.Leader()
		reads := make([]net.Conn, pausedReads)
		for i := range reads {
			reads[i] = dial(t, old)
		}
		old.Pause()
		writeVersion(t, c.Leader(), version)
		for i, conn := range reads {
			path := api.PathInstance("paused", fmt.Sprint(i%pausedInstances))
			if _, err := fmt.Fprintf(conn, "GET %s?consistency=linearizable HTTP/1.1\r\nHost: muster\r\n\r\n",
				path); err != nil {
				t.Fatal(err)
			}
		}
		old.Resume()
		for _, conn := range reads {
			shown, err := readVersion(conn)
			p, refused := errors.AsType[*api.Problem](err)
			switch {
			case refused && (p.Code == api.CodeNoLeader || p.Code == api.CodeNotReady || p.Code == api.CodeTimeout):
				failed++
			case err != nil:
				t.Errorf("read at the old leader: %v", err)
			case shown == version:
				fresh++
			default:
				stale++
			}
			_ = conn.Close()
		}
		if stale > staleBefore {
			staleTrials++
		}
		c.AwaitReady()
	}
	w.StopAndVerify()
	t.Logf("%d trials: of the reads at the paused leader, %d were fresh, %d failed, and %d in %d trials were stale; %s",
		n, fresh, failed, stale, staleTrials, w.Stats())
	if stale > 0 {
		t.Errorf("%d reads were stale, want none", stale)
	}
	if fresh == 0 {
		t.Error("all reads failed, so the test shows nothing")
	}
}

// writeVersion writes a version of all instances with a node, and waits until it is acknowledged.
func writeVersion(t *testing.T, node *testcluster.Process, version int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	body := fmt.Sprintf(`{"address": "10.0.0.8", "port": 8080, "metadata": {"version": "%d"}}`, version)
	for i := range pausedInstances {
		err := testcluster.Poll(ctx, func(context.Context) error {
			response, err := testcluster.Do(ctx, http.MethodPut,
				node.HTTP+api.PathInstance("paused", fmt.Sprint(i)), body)
			if err == nil && response.Status >= 300 {
				err = fmt.Errorf("%d %s", response.Status, response.Body)
			}
			return err
		})
		if err != nil {
			t.Fatalf("write version %d: %v", version, err)
		}
	}
}

// dial opens a connection to a node. A request that is sent on it while the node is paused waits in the node's socket.
func dial(t *testing.T, node *testcluster.Process) net.Conn {
	t.Helper()
	const timeout = time.Minute // longer than a node waits for an election
	conn, err := net.DialTimeout("tcp", strings.TrimPrefix(node.HTTP, "http://"), timeout)
	if err != nil {
		t.Fatal(err)
	}
	_ = conn.SetDeadline(time.Now().Add(timeout))
	// A node waits only 5 s for the first request of a connection, and a pause can be longer.
	if _, err := io.WriteString(conn, "GET /healthz HTTP/1.1\r\nHost: muster\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	_ = response.Body.Close() // reads the rest
	return conn
}

// readVersion reads a response. If the read has failed, the error is an [api.Problem].
func readVersion(conn net.Conn) (int, error) {
	response, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		return 0, err
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, err
	}
	if response.StatusCode != http.StatusOK {
		return 0, api.ParseProblem(response.StatusCode, body)
	}
	var i registry.Instance
	if err := json.Unmarshal(body, &i); err != nil {
		return 0, err
	}
	return strconv.Atoi(i.Metadata["version"])
}
