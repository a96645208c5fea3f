package condition_test

import (
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/condition"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/history"
)

const interval = 5 * time.Second // of the reports

// cluster has real nodes in virtual time. Reports go to the leader, and reads to the follower.
type cluster struct {
	testing.TB
	log              *memlog.Log
	leader, follower *memlog.Member
	port             int
}

func withCluster(t *testing.T, test func(*cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{TB: t, log: memlog.New("C1")}
		t.Cleanup(c.log.Close)
		c.leader, c.follower = c.log.Join("n1", ""), c.log.Join("n2", "")
		time.Sleep(time.Second)
		test(c)
	})
}

func (c *cluster) must(_ any, err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c *cluster) write(op operation.Operation) {
	c.Helper()
	c.must(c.leader.Propose(c.Context(), fsm.Write{Operations: []operation.Operation{op}}))
}

type option func(*registry.Instance)

func version(v string) option {
	return func(i *registry.Instance) { i.Metadata = map[string]string{"version": v} }
}

func withLease(i *registry.Instance) {
	const second = registry.Duration(time.Second)
	i.Lease = &registry.Lease{TTL: 10 * second, DeregisterAfter: 120 * second}
}

func withCheck(i *registry.Instance) {
	i.Checks = []registry.Check{{Name: "ready", Type: registry.CheckTTL, TTL: registry.Duration(time.Hour)}}
}

func (c *cluster) register(service, id string, options ...option) {
	c.Helper()
	c.port++
	i := registry.Instance{Service: service, ID: id, Address: "127.0.0.1", Port: c.port}
	for _, apply := range options {
		apply(&i)
	}
	c.write(operation.Register{Instance: i.Normalize()})
}

var killed = &registry.Exit{Signal: "SIGKILL"}

func (c *cluster) end(service, id string, exit *registry.Exit) {
	c.Helper()
	c.write(operation.Deregister{Service: service, ID: id, Exit: exit})
}

func (c *cluster) failToStart(service, id string) {
	c.Helper()
	start := history.FailedStart{Service: service, ID: id, Address: "127.0.0.1", Exit: registry.Exit{Status: 2}}
	c.must(c.leader.Propose(c.Context(), fsm.RecordFailedStart{Start: start}))
}

func (c *cluster) setHealth(service, id string, status registry.Status) {
	c.Helper()
	c.write(operation.ReportHealth{Service: service, ID: id, Report: registry.Report{Status: status}})
}

func (c *cluster) maintain(service, id string) {
	c.Helper()
	c.write(operation.SetMaintenance{Service: service, ID: id, Maintenance: registry.Maintenance{Enabled: true}})
}

// calls returns a report of calls with one try each, whose failures have the status 500.
func calls(from, to string, count, failed uint64) api.CallReport {
	r := api.CallReport{From: from, To: to, Period: registry.Duration(interval), Count: count, Failed: failed}
	for result, n := range map[api.Result]uint64{api.ResultSuccess: count - failed, api.ResultServerError: failed} {
		if n > 0 {
			r.Tries = append(r.Tries, api.TryReport{Result: result, Count: n})
		}
	}
	return r
}

func (c *cluster) reportTo(m *memlog.Member, reports ...api.CallReport) {
	c.Helper()
	c.must(m.Node.Heartbeat(c.Context(), node.Caller{}, api.HeartbeatRequest{Calls: reports}))
}

func (c *cluster) report(reports ...api.CallReport) {
	c.Helper()
	c.reportTo(c.leader, reports...)
}

func (c *cluster) list(q condition.Query) api.ConditionList {
	c.Helper()
	synctest.Wait() // A node may be reading its counters at this moment.
	view, err := c.follower.Node.Read(c.Context(), node.Caller{}, node.Consistency{})
	c.must(nil, err)
	list, err := view.Conditions(c.Context(), q)
	c.must(nil, err)

	// A brief list takes a shortcut, which must not change the result.
	q.OmitPlain = true
	brief, err := view.Conditions(c.Context(), q)
	c.must(nil, err)
	want := list
	want.Services = slices.DeleteFunc(slices.Clone(list.Services), func(s api.ServiceCondition) bool {
		return s.IsPlain()
	})
	if !reflect.DeepEqual(brief, want) {
		c.Errorf("the brief list is %+v, want %+v", brief, want)
	}
	return list
}

// want compares a service with "CONDITION CAUSE: MESSAGE", or with "" if it must not be listed.
func (c *cluster) want(service, want string) (s api.ServiceCondition) {
	c.Helper()
	got := ""
	if list := c.list(condition.Query{Service: service}); len(list.Services) > 0 {
		s = list.Services[0]
		got = string(s.Condition)
	}
	if s.Cause != "" {
		got += " " + string(s.Cause)
	}
	if s.Message != "" {
		got += ": " + s.Message
	}
	if got != want {
		c.Errorf("%s is %q, want %q", service, got, want)
	}
	return s
}
