package integration

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/test/testcluster"
)

// After the loss of a node, each round records crashes while the command is between two reads, and then
// takes its node away.
func TestWhyFollowHasNoGapsOrDuplicates(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	addr := "--addr=" + strings.Join(c.URLs(), ",")
	follow := exec.CommandContext(t.Context(), testcluster.Binary(t), "why", "--follow", "--since=1h", "-o=json", addr)
	stdout, err := follow.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := follow.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = follow.Wait() })
	timeout := time.AfterFunc(4*time.Minute, func() { _ = follow.Process.Kill() })
	defer timeout.Stop()

	lines := bufio.NewScanner(stdout)
	nextExcept := func(ignored ...api.HistoryKind) api.HistoryEvent {
		t.Helper()
		for {
			var e api.HistoryEvent
			if !lines.Scan() || json.Unmarshal(lines.Bytes(), &e) != nil {
				t.Fatalf("got %q, want an event", lines.Text())
			}
			if !slices.Contains(ignored, e.Kind) {
				return e
			}
		}
	}
	// A service whose start has failed is down, and a node may take a while to restart.
	next := func() api.HistoryEvent { return nextExcept(api.KindDown, api.KindNode) }
	recorded, printed := 0, 0
	crash := func() {
		t.Helper()
		url := fmt.Sprintf("%s/v1/services/web%d/failed-starts", c.Leader().HTTP, recorded)
		const body = `{"id": "w1", "address": "127.0.0.1", "exit": {"status": 3}}`
		if r, err := testcluster.Do(t.Context(), "POST", url, body); err != nil || r.Status >= 300 {
			t.Fatalf("record a crash: %+v, %v", r, err)
		}
		recorded++
	}
	wantCrashes := func() {
		t.Helper()
		for printed < recorded {
			e := next()
			if e.Kind == api.KindCluster {
				continue // On a busy machine, even an election can take long enough for an outage.
			}
			if want := fmt.Sprint("web", printed); e.Kind != api.KindCrash || e.Service != want {
				t.Fatalf("got %+v, want the crash of %s", e, want)
			}
			printed++
		}
	}

	lost := c.Leader()
	lost.Kill()
	for _, isOngoing := range []bool{true, false} {
		e := nextExcept(api.KindCluster)
		if e.Kind != api.KindNode || e.Ongoing != isOngoing || !strings.Contains(e.Message, lost.Name) {
			t.Fatalf("got %+v, want an event of %s with ongoing=%t", e, lost.Name, isOngoing)
		}
		if isOngoing {
			lost.Start()
			c.AwaitReady()
		}
	}

	for range 3 {
		crash()
		leader := c.Leader()
		leader.Kill()
		crash()
		wantCrashes()
		leader.Start()
		c.AwaitReady()
	}

	// The last node still responds, but has no quorum.
	for _, down := range [][]*testcluster.Process{c.Nodes[:2], c.Nodes} {
		for _, node := range down {
			node.Kill()
		}
		if e := next(); e.Kind != api.KindCluster || !e.Ongoing {
			t.Fatalf("got %+v, want the beginning of an outage", e)
		}
		for _, node := range down {
			node.Start()
		}
		c.AwaitReady()
		crash()
		if e := next(); e.Kind != api.KindCluster || e.Ongoing {
			t.Fatalf("got %+v, want the end of the outage", e)
		}
		wantCrashes()
	}
}
