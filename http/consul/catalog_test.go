package consul_test

import (
	"context"
	"fmt"
	"net/url"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

func TestBothAPIsShowTheHealthOfAHost(t *testing.T) {
	withCluster(t, func(c cluster) {
		a, b := c.from("10.0.0.1"), c.from("10.0.0.2")
		a.register(`{"Name": "web"}`)
		b.register(`{"Name": "web"}`)
		query := b.block("health/service/web?passing")
		a.put("agent/maintenance?enable=true&reason=kernel", "")
		query.wantWoken("")
		a.register(`{"Name": "later"}`)
		b.wantHealthy("web", 1)
		b.wantHealthy("later", 0)
		a.want(503, "maintenance", "GET", "agent/health/service/id/web?format=text", "")
		b.wantValues("services", "services.name", "later web")
		a.put("agent/maintenance?enable=false", "")
		b.wantHealthy("web", 2)
		b.wantHealthy("later", 1)

		a.put("agent/check/register", `{"Name": "disk", "TTL": "10s", "Status": "passing"}`)
		a.put("agent/check/pass/disk?note=half+full", "")
		b.wantValues("health/service/later", "Checks.Output", "Placeholder check: Muster has no agents half full")
		a.put("agent/check/pass/disk?note=full", "")
		b.wantValues("health/service/later", "Checks.Output", "Placeholder check: Muster has no agents full")
		sleep(11 * time.Second)
		b.wantHealthy("web", 1)
		b.want(200, `"cause":"host"`, "GET", "transitions?service=later&id=later:10.0.0.1", "")
		a.put("agent/check/deregister/disk", "")
		b.wantHealthy("web", 2)
		if record := c.members[0].Machine.Catalog().State().HostRecord("10.0.0.1"); record != nil {
			t.Errorf("the host still has the record %+v, want none without checks", record)
		}
	})
}

func TestBothAPIsShowTheHealthOfANativeInstance(t *testing.T) {
	withCluster(t, func(c cluster) {
		const path = "services/web/instances/w1"
		a := c.from("10.0.0.1")
		a.want(201, "", "PUT", path,
			`{"address": "10.0.0.7", "port": 80, "lease": {"ttl": "10s"}, "checks": [{"type": "tcp"}]}`)
		a.wantValues("health/service/web", "Checks.CheckID", "serfHealth service:w1 service:w1:tcp")
		a.wantValues("catalog/nodes", "Node", "10.0.0.7 n1 n2 n3")
		a.wantHealthy("web", 0)
		update := operation.UpdateCheck{
			Service: "web", ID: "w1", Check: "tcp", Incarnation: c.instance("web", "w1").Incarnation,
		}
		for _, result := range []registry.Check{
			{Status: registry.Warning, Reason: registry.ReasonPartlyReachable},
			{Status: registry.Healthy},
		} {
			update.Report.Status, update.Reason = result.Status, result.Reason
			if _, err := c.members[0].Node.Decide(t.Context(), 1, []operation.Operation{update}); err != nil {
				t.Fatal(err)
			}
			a.wantHealthy("web", 1)
		}
		for _, change := range [][3]string{
			{"/health", `{"status": "unhealthy"}`, `{"status": "healthy"}`},
			{"/maintenance", `{"enabled": true}`, `{"enabled": false}`},
		} {
			a.put(path+change[0], change[1])
			a.wantHealthy("web", 0)
			a.put(path+change[0], change[2])
			a.wantHealthy("web", 1)
		}
		sleep(11 * time.Second)
		a.wantHealthy("web", 0)
	})
}

func TestCatalogChangesAHostWithItsInstances(t *testing.T) {
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		a.put("catalog/register", `{"Node": "DB1", "Address": "10.1.0.1", "Service": {"Service": "db", "Port": 5432},
			"Check": {"Name": "alive", "ServiceID": "db", "Status": "passing"}}`)
		a.wantValues("health/service/db", "Node.Node", "DB1")
		query := a.block("catalog/service/db?stale")
		a.put("catalog/register", `{"Node": "db1", "Address": "10.1.0.2"}`)
		query.wantWoken("10.1.0.2")
		a.wantValues("services/db", "instances.address", "10.1.0.2")

		a.put("catalog/register",
			`{"Node": "db1", "SkipNodeUpdate": true, "Check": {"Name": "alive", "ServiceID": "db"}}`)
		a.wantHealthy("db", 0)
		a.want(404, "Unknown check ID", "PUT", "agent/check/pass/alive", "")
		a.want(500, "Unknown service ID", "PUT", "catalog/register",
			`{"Node": "half", "Address": "10.1.0.3", "Service": {"Service": "half"}, "Check": {"Name": "x", `+
				`"ServiceID": "none"}}`)
		a.want(500, "must be 10.0.0.2", "PUT", "catalog/register", `{"Node": "10.0.0.2", "Address": "10.6.6.6"}`)
		a.wantValues("catalog/nodes", "Node", "db1 n1 n2 n3")

		for n := range 600 { // more than one write can remove
			a.put("catalog/register",
				fmt.Sprintf(`{"Node": "db1", "SkipNodeUpdate": true, "Service": {"Service": "s%d"}}`, n))
		}
		a.put("catalog/deregister", `{"Node": "db1"}`)
		if left := c.members[0].Machine.Catalog().State().Len(); left != 0 {
			t.Errorf("%d instances are left, want none", left)
		}
	})
}

func TestBlockingQueryWakesOnlyForItsService(t *testing.T) {
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		query := a.at(1).block("health/service/orders?wait=1m")
		a.register(`{"Name": "other"}`)
		query.wantWaiting()
		a.register(`{"Name": "Orders", "Check": {"TTL": "1m", "Status": "passing"}}`)
		query.wantWoken("Orders")

		query, all := a.block("health/service/ORDERS?stale"), a.block("health/state/any?stale")
		a.put("agent/check/pass/service:Orders?note=only+the+output", "")
		query.wantWaiting()
		all.wantWaiting()
		a.put("agent/service/deregister/Orders", "")
		query.wantWoken("[]")
		all.wantWoken("")
	})
}

func TestIndexOfAnotherClusterIsServedAtOnce(t *testing.T) {
	withCluster(t, func(c cluster) {
		a, start := c.from("10.0.0.1"), time.Now()
		a.register(`{"Name": "web"}`)
		if got := indexOf(a.send("GET", "health/service/web?index=9000", "")); got != 2 || time.Since(start) > 0 {
			t.Errorf("got the index %d after %s, want 2 immediately", got, time.Since(start))
		}
		a.register(`{"Name": "other"}`)
		if got := indexOf(a.send("GET", "health/service/web?index=3&wait=1s", "")); got != 3 {
			t.Errorf("got the index %d, want 3: it must not go back", got)
		}
	})
}

func TestReadsWithoutALeader(t *testing.T) {
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		a.register(`{"Name": "web"}`)
		c.log.SetLeader(nil)
		for _, mode := range []string{"", "stale"} {
			if got := a.want(200, "web", "GET", "health/service/web?"+mode, "").Header().
				Get("X-Consul-KnownLeader"); got != "false" {
				t.Errorf("?%s: X-Consul-KnownLeader is %q, want false", mode, got)
			}
		}
		a.want(500, "No cluster leader", "GET", "health/service/web?consistent", "")
		a.want(500, "No cluster leader", "PUT", "agent/service/register", `{"Name": "web"}`)
		a.want(200, `""`, "GET", "status/leader", "")
		c.members[0].Pause()
		sleep(time.Minute)
		a.want(500, "No cluster leader", "GET", "health/service/web?max_stale=10s", "")
	})
}

func TestQueriesDoNotShareTheirResponses(t *testing.T) {
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		a.register(`{"Name": "web", "ID": "a", "Tags": ["x"], "Meta": {"v": "1"},
			"Checks": [{"TTL": "1m", "Status": "passing"}, {"TTL": "1m"}]}`)
		a.register(`{"Name": "web", "ID": "b", "Port": 81, "Tags": ["x", "y"]}`)
		for query, want := range map[string]string{
			"": "a b", "passing": "b", "passing=0": "a b", "tag=X": "a b", "tag=x&tag=y": "b", "node-meta=a:b": "",
		} {
			a.wantValues("health/service/web?"+query, "Service.ID", want)
		}
		for filter, want := range map[string]string{
			`Checks.Status == critical`:                             "a",
			`Checks.Status != critical`:                             "a b", // as in Consul: any check
			`not Checks.Status == critical`:                         "b",
			`Service.Meta.v != 1`:                                   "b",
			`Service.Meta.v is empty or Service.Port == 7`:          "b",
			`v in Service.Meta and Service.Tags is not empty`:       "a",
			`y not in Service.Tags and Service.ID matches "^[a-c]"`: "a",
			`Service.Locality.Zone == z`:                            "",
		} {
			a.wantValues("health/service/web?filter="+url.QueryEscape(filter), "Service.ID", want)
		}
		for _, filter := range []string{
			"Nothing == 1", "Service.Port == x", "Service == 1", "(", `Service.ID matches "a{600}"`,
		} {
			a.want(500, "expression", "GET", "health/service/web?filter="+url.QueryEscape(filter), "")
		}
	})
}

func TestRoutesWithOtherFieldsDoNotShareACompiledFilter(t *testing.T) {
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		a.register(`{"Name": "web", "ID": "a", "Port": 80}`)
		a.wantValues("health/service/web?filter=Service.Port==80", "Service.ID", "a")
		a.want(500, "unknown field", "GET", "catalog/service/web?filter=Service.Port==80", "")
	})
}

// slowLog lets a test change the state between the read and the write of an edit.
type slowLog struct{ node.Log }

func (l slowLog) Propose(ctx context.Context, op fsm.Command) (fsm.Result, error) {
	time.Sleep(time.Second)
	return l.Log.Propose(ctx, op)
}

func TestConcurrentWritesKeepAHostWhole(t *testing.T) {
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		together := func(first, second [2]string) {
			var calls sync.WaitGroup
			for n, call := range [][2]string{first, second} {
				calls.Go(func() { a.at(n+1).put(call[0], call[1]) })
				sleep(time.Millisecond)
			}
			calls.Wait()
		}
		register := [2]string{"catalog/register", `{"Node": "x1", "Address": "10.1.0.1", "Service": {"Service": "db"}}`}
		deregister := [2]string{"catalog/deregister", `{"Node": "x1"}`}
		a.put("catalog/register", `{"Node": "x1", "Address": "10.1.0.1"}`)
		together(register, deregister)
		a.wantValues("catalog/service/db", "Address", "")
		a.put("catalog/register", `{"Node": "x1", "Address": "10.1.0.1"}`)
		together(deregister, register)
		a.wantValues("catalog/service/db", "Address", "10.1.0.1")

		together([2]string{"agent/service/register", `{"ID": "x", "Name": "old"}`},
			[2]string{"agent/service/register", `{"ID": "x", "Name": "new"}`})
		a.wantValues("catalog/services", "*", "consul db new")
	}, func(c *node.Config) { c.Log = slowLog{c.Log} })
}

// losingAdmin shows n2 as unreachable after it was lost.
type losingAdmin struct {
	node.Admin
	lost *atomic.Bool
}

func (a losingAdmin) Nodes() []api.Node {
	members := a.Admin.Nodes()
	if a.lost.Load() {
		members[1].Health = api.NodeUnreachable
	}
	return members
}

// No log entry marks the loss, so the index moves with the next write.
func TestLossOfANodeWakesQueriesForTheMembers(t *testing.T) {
	var lost atomic.Bool
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		a.register(`{"Name": "web"}`)
		query := a.block("health/service/consul?stale")
		lost.Store(true)
		if sleep(time.Second); len(query.response) == 0 {
			t.Error("the query still waits, want a response")
		}
		a.wantValues("health/service/consul", "Node.Node", "n1 n3")
		query = a.block("health/service/consul?stale")
		a.register(`{"Name": "db"}`)
		sleep(time.Second)
		query.wantWoken("n3")
	}, func(c *node.Config) { c.Admin = losingAdmin{c.Admin, &lost} })
}

func TestResponseCountsWhileItGrows(t *testing.T) {
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		for n := range 600 {
			a.register(fmt.Sprintf(`{"Name": "web", "ID": "%d"}`, n))
		}
		for n := range registry.MaxChecks { // Each instance repeats them, which makes 75 MB.
			a.put("agent/check/register",
				fmt.Sprintf(`{"Name": "c%d", "TTL": "1h", "Notes": "%s"}`, n, strings.Repeat("x", 8_000)))
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		a.want(429, "request_memory", "GET", "health/service/web", "")
		if runtime.ReadMemStats(&after); after.TotalAlloc-before.TotalAlloc > 50<<20 {
			t.Errorf("the refused response has allocated %d MiB, want it to stop early",
				(after.TotalAlloc-before.TotalAlloc)>>20)
		}
	}, func(c *node.Config) { c.Memory = 16 << 20 })
}

func TestQueryWaitsBeforeTheFirstWrite(t *testing.T) {
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		query := a.block("health/service/web?stale")
		sleep(time.Minute)
		query.wantWaiting()
		a.register(`{"Name": "other"}`) // Unlike Raft, a log in memory uses the index 1 for a write.
		a.register(`{"Name": "web"}`)
		query.wantWoken("web")
	})
}

func TestMaintenanceOfAHostCoversItsAddress(t *testing.T) {
	withCluster(t, func(c cluster) {
		machine, operator := c.from("10.0.0.1"), c.from("10.0.0.9")
		native := func(id, address string) {
			operator.send("PUT", "services/web/instances/"+id, `{"address": "`+address+`", "port": 80}`)
		}
		machine.register(`{"Name": "web", "Address": "172.17.0.2"}`)
		operator.register(`{"Name": "web", "Address": "10.0.0.1"}`)
		for _, id := range []string{"broken", "repaired", "moves", "restarts"} {
			native(id, "10.0.0.1")
		}
		native("elsewhere", "10.0.0.11")
		operator.put("services/web/instances/broken/maintenance", `{"enabled": true}`)
		operator.put("services/web/instances/repaired/maintenance", `{"enabled": true}`)

		operator.want(200, `"instances":6`, "PUT", "hosts/::ffff:10.0.0.1/maintenance",
			`{"enabled": true, "reason": "kernel"}`)
		native("later", "10.0.0.1")
		operator.put("services/web/instances/repaired/maintenance", `{"enabled": false}`)
		operator.put("services/web/instances/later/maintenance", `{"enabled": false}`)
		operator.wantHealthy("web", 1)
		operator.wantValues("maintenance", "hosts.host", "10.0.0.1")
		operator.want(200, "host 10.0.0.1: kernel", "GET", "transitions?service=web&id=moves", "")
		native("moves", "10.0.0.2")
		operator.wantHealthy("web", 2)
		operator.want(200, "", "DELETE", "services/web/instances/restarts", "")

		machine.put("agent/maintenance?enable=false", "")
		native("restarts", "10.0.0.1")
		operator.wantValues("maintenance", "instances.id", "broken")
		operator.wantHealthy("web", 7)

		native("named", "web1.internal")
		operator.put("hosts/Web1.internal/maintenance", `{"enabled": true}`)
		operator.wantHealthy("web", 7)
		operator.put("hosts/web1.internal/maintenance", `{"enabled": false}`)
		operator.wantHealthy("web", 8)
		operator.want(404, "", "GET", "services/_hosts", "")
	})
}
