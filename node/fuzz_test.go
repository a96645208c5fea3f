package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/health/check"
	"github.com/musterhq/muster/health/lease"
	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
)

// FuzzPeerCall sends a message to the leader as the request of a call between nodes, and as the response to its own
// calls with this name. Nothing may panic or hang, and the state must stay valid. The clock, the network and the health
// checks are simulated.
func FuzzPeerCall(f *testing.F) {
	seeds := map[string][]string{
		"lease-renew": {
			`{"via": "n2", "node": "n2", "heartbeats": [{"service": "web", "id": "a"}, {"service": "web", "id": "b"}]}`,
			`"AQ=="`,
		},
		"lease-ping": {""},
		"lease-transfer": {
			`{"term": 3, "offset": 0}`,
			`[{"Lease": {"Service": "web", "ID": "a", "Index": 1}, "Age": 1000000000, "Via": "n2"}]`,
		},
		"drain-progress": {
			`{"service": "web", "index": 1, "wait": 1000, "names": ["w"]}`,
			`{"acknowledged": 1, "pending": ["v"], "lost": ["w"]}`,
		},
		"traffic-calls": {
			`"web"`,
			`[{"from": "a", "to": "web", "period": "8s", "count": 3, "failed": 1, "latencies": [{"up_to": "5ms", ` +
				`"count": 3}]}]`,
		},
		"traffic-series": {`"web db"`, `[{"from": "a", "to": "web", "now": "2000-01-01T00:01:00Z", "pending": 1000,
			"slots": [{"count": 3, "failed": 1, "latencies": [3], ` +
			`"begin": "2000-01-01T00:00:00Z", "end": "2000-01-01T00:00:10Z"}]}]`},
		"traffic-watchers": {`"web"`, `{"shop": 2}`},
		"node-self":        {`{"id": "n2"}`},
		"node-diagnose":    {"{}"},
		"watch-update":     {`{"id": "w", "owner": "", "index": 1, "end": false}`},
		"check-report": {`[{"service": "web", "id": "a", "incarnation": 1, "check": "tcp", "status": "healthy", ` +
			`"seen_by": ["n2"]},
			{"service": "web", "id": "a", "incarnation": 1, "check": "tcp", "status": "unhealthy", ` +
			`"output": "no", "timed_out": true}]`},
		"check-responses": {`[{"service": "web", "within": 1000}]`},
		"check-confirm": {`{"Address": "127.0.0.1", "Port": 80, "Check": {"name": "h", "type": "http", "path": "/", ` +
			`"method": "GET",
			"interval": "1s", "timeout": "1s", "rise": 1, "fall": 1}}`},
	}
	calls := slices.Sorted(maps.Keys(seeds))
	for n, name := range calls {
		for _, message := range seeds[name] {
			f.Add(uint8(n), []byte(message))
		}
	}
	f.Fuzz(func(t *testing.T, call uint8, message []byte) {
		synctest.Test(t, func(t *testing.T) { exchange(t, calls[int(call)%len(calls)], message) })
	})
}

func exchange(t *testing.T, call string, message []byte) {
	log := memlog.New("c1")
	t.Cleanup(log.Close)
	other := log.Join("n2", "")
	leader := log.Join("n1", "", func(c *node.Config) { c.Peers = fixedResponse{c.Peers, call, message} })
	checker := check.NewChecker(check.Config{Name: "n1", Cluster: leader, Prober: noProber{}})
	check.CallConfirm.Handle(leader, checker.HandleConfirm)
	check.CallResponses.Handle(leader, checker.HandleResponses)
	check.CallReport.Handle(leader, check.NewEvaluator(check.EvaluatorConfig{
		Term:  func() (uint64, error) { return leader.Term(), nil },
		State: leader.Machine.Catalog().State, History: leader.Machine.History, Propose: leader.Node.Decide,
	}).HandleReport)
	checked := registration("a").(operation.Register)
	checked.Instance.Checks = []registry.Check{{Type: registry.CheckTCP}}
	write(t, other, 0, checked, registration("b"), registration("c"))
	log.SetLeader(leader) // It asks for the ages of the leases.

	for range 2 { // The leases have expired in the second round.
		time.Sleep(2 * lease.Tick)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		_, _ = other.Call(ctx, "n1", call, message)
		cancel()
		time.Sleep(ttl + time.Second)
	}

	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	n, caller := leader.Node, node.Caller{}
	_ = n.HeartbeatOne(ctx, caller, api.Heartbeat{Service: "web", ID: "c"})
	_, _ = n.Calls(ctx, caller, "", callreport.Window)
	_, _ = n.CallSeries(ctx, caller, []string{"web"})
	_, _ = n.Watchers(ctx, caller, "web")
	_, _ = n.SelfOf(ctx, caller, "n2")
	_, _ = n.Diagnose(ctx, caller, "n2")
	write(t, leader, time.Second, operation.Deregister{Service: "web", ID: "c"})

	var snapshot bytes.Buffer
	backup, err := leader.Machine.Backup()
	if err == nil {
		_, _ = backup.WriteTo(&snapshot)
		_, err = fsm.Inspect(&snapshot)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// fixedResponse handles all calls with one name in place of the other nodes.
type fixedResponse struct {
	node.Peers
	call     string
	response []byte
}

func (p fixedResponse) Call(ctx context.Context, raftID, name string, request []byte) ([]byte, error) {
	if name == p.call {
		time.Sleep(time.Millisecond) // Callers may retry the call until their time is up.
		return p.response, nil
	}
	return p.Peers.Call(ctx, raftID, name, request)
}

func (p fixedResponse) CallLeaderIdempotent(ctx context.Context, name string, request []byte) ([]byte, error) {
	return p.Call(ctx, p.RaftID(), name, request)
}

func (p fixedResponse) Stream(ctx context.Context, raftID, name string, request []byte) (io.ReadCloser, error) {
	response, err := p.Call(ctx, raftID, name, request)
	return io.NopCloser(bytes.NewReader(response)), err
}

// noProber opens no connections.
type noProber struct{}

func (noProber) Probe(context.Context, probe.Target) probe.Result { return probe.Result{} }

func TestRenewalFromANodeWithALongNameIsRefused(t *testing.T) {
	c := newCluster(t)
	for _, field := range []string{"via", "node"} {
		request := fmt.Appendf(nil, `{%q: "%0200d"}`, field, 0)
		if _, err := c.follower.Call(t.Context(), "n1", "lease-renew", request); !errors.Is(err, registry.ErrInvalid) {
			t.Errorf("a long %s: got %v, want ErrInvalid", field, err)
		}
	}
}
