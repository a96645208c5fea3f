package incident_test

import (
	"context"
	"math"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/node/timeline"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/history"
)

const (
	service  = "payments"
	interval = 5 * time.Second // of the reports
)

// tester is what testing.T and rapid.T have in common.
type tester interface {
	Helper()
	Fatalf(format string, args ...any)
	Cleanup(func())
	Context() context.Context
}

// cluster has real nodes in virtual time. Reports go to the leader, like those of the SDK.
type cluster struct {
	t               tester
	log             *memlog.Log
	leader, standby *memlog.Member
}

func newCluster(t tester) *cluster {
	c := &cluster{t: t, log: memlog.New("C1")}
	t.Cleanup(c.log.Close)
	c.leader = c.log.Join("n1", "")
	time.Sleep(2 * time.Second) // The nodes read at different times, and the reports arrive in between.
	c.standby = c.log.Join("n2", "")
	time.Sleep(time.Second)
	c.register(service, "p1", "1")
	return c
}

func withCluster(t *testing.T, test func(*cluster)) {
	synctest.Test(t, func(t *testing.T) { test(newCluster(t)) })
}

func (c *cluster) propose(command fsm.Command) {
	c.t.Helper()
	if _, err := c.leader.Propose(c.t.Context(), command); err != nil {
		c.t.Fatalf("propose: %v", err)
	}
}

func (c *cluster) write(op operation.Operation) {
	c.propose(fsm.Write{Operations: []operation.Operation{op}})
}

func (c *cluster) register(service, id, version string) {
	instance := registry.Instance{Service: service, ID: id, Address: "127.0.0.1", Port: 1, Weight: 1}
	instance.Metadata = map[string]string{"version": version}
	c.write(operation.Register{Instance: instance})
}

func (c *cluster) elect() {
	c.leader, c.standby = c.standby, c.leader
	c.log.SetLeader(c.leader)
}

func reportOf(service string, calls, failed uint64) api.CallReport {
	return api.CallReport{From: "shop", To: service, Period: registry.Duration(interval), Count: calls, Failed: failed}
}

// repeat sends the same reports in each interval of a time.
func (c *cluster) repeat(d time.Duration, reports ...api.CallReport) {
	c.t.Helper()
	request := api.HeartbeatRequest{Calls: reports}
	for range d / interval {
		if _, err := c.leader.Node.Heartbeat(c.t.Context(), node.Caller{}, request); err != nil {
			c.t.Fatalf("report: %v", err)
		}
		time.Sleep(interval)
	}
}

// fail reports 100 calls in each interval, of which 24 fail.
func (c *cluster) fail(d time.Duration) { c.repeat(d, reportOf(service, 100, 24)) }
func (c *cluster) work(d time.Duration) { c.repeat(d, reportOf(service, 100, 0)) }

func (c *cluster) records() (records []*history.IncidentChange) {
	all := c.leader.Machine.Records(history.Query{UpTo: math.MaxUint64, Limit: math.MaxInt}).Records
	for _, r := range slices.Backward(all) {
		if change, ok := r.(*history.IncidentChange); ok {
			records = append(records, change)
		}
	}
	return records
}

// want compares all records of incidents with their sentences, the oldest first.
func (c *cluster) want(sentences ...string) {
	c.t.Helper()
	var got []string
	for _, t := range timeline.Transitions(c.records()) {
		got = append(got, strings.TrimPrefix(t.Message, t.Service+": "))
	}
	if !slices.Equal(got, sentences) {
		c.t.Fatalf("the history has\n%q, want\n%q", got, sentences)
	}
}
