package consul_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/node"
)

func TestServiceNameMatchesInAnyCase(t *testing.T) {
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1").withToken(writes("oRder*")).forBothAPIs()
		const instance = `{"address": "10.0.0.1", "port": 80, "lease": {"ttl": "1m"}}`
		first := a.want(201, `"display_name":"ORDERAPI"`, "PUT", "services/ORDERAPI/instances/1", instance)
		watch := a.block("health/service/orderAPI?wait=1m")
		again := a.want(200, `"display_name":"OrderApi"`, "PUT", "services/OrderApi/instances/1", instance)
		watch.wantWaiting()
		if first.Header().Get(api.HeaderDigest) != again.Header().Get(api.HeaderDigest) {
			c.Error("the digest depends on the spelling")
		}
		a.register(
			`{"Name": "orderapi", "Checks": [{"TTL": "1m"}, {"CheckID": "disk", "TTL": "1m", "Status": "passing"}]}`)
		watch.wantWoken("orderapi")
		a.put("agent/service/maintenance/orderapi?enable=true", "")
		a.register(`{"Name": "Orderapi"}`)
		a.wantValues("agent/checks", "*", "_service_maintenance:Orderapi disk")
		a.put("agent/service/maintenance/Orderapi?enable=false", "")
		a.wantHealthy("ORDERapi", 2)
		a.wantValues("services", "services.name", "OrderApi")
		a.wantValues("catalog/services?filter=ServiceName==ORDERAPI", "*", "OrderApi")
		a.want(200, `"renewed":1,"missing":[{"service":"ORDERapi","id":"2"}]`, "POST", "heartbeats",
			`{"instances": [{"service": "ORDERapi", "id": "1"}, {"service": "ORDERapi", "id": "2"}],
			  "calls": [{"from": "Orders", "to": "ORDERapi", "period": "1m", "count": 60}]}`)
		for _, path := range []string{
			"services/ORDERAPI/instances/1", "transitions?service=ORDERAPI&id=1", "transitions?service=ORDERAPI",
			"calls?service=ORDERAPI", "prometheus/targets?service=ORDERAPI",
		} {
			a.want(200, `"orderapi"`, "GET", path, "")
		}
		a.want(400, "is stored as", "GET", "services?filter=service==OrderApi", "")
		a.want(400, "duplicate target", "POST", "batch",
			`{"operations": [{"deregister": {"service": "orderApi", "id": "1"}}, {"health": {"service": "Orderapi", `+
				`"id": "1", "status": "healthy"}}]}`)
		a.want(400, "invalid character", "PUT", "agent/service/register", `{"Name": "order\u212a"}`)

		all := a.withToken(writes("*")).forBothAPIs()
		all.want(400, "reserved", "PUT", "agent/service/register", `{"Name": "_HOSTS", "ID": "host"}`)
		all.want(400, "reserved", "POST", "batch",
			`{"operations": [{"deregister": {"service": "_Hosts", "id": "host:x1"}}]}`)
	}, secure())
}

// ownMachines gives each member an address of its own.
type ownMachines struct{ node.Admin }

func (a ownMachines) Nodes() []api.Node {
	nodes := a.Admin.Nodes()
	for n := range nodes {
		nodes[n].Gossip = fmt.Sprintf("10.2.0.%d:7302", n+1)
	}
	return nodes
}

func TestHostHasOneRecord(t *testing.T) {
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		a.want(500, "ASCII", "PUT", "catalog/register", `{"Node": "x\u0130", "Address": "10.6.6.6"}`)
		likeTheID := strings.TrimPrefix(consulhost.RecordID("x y"), "host:")
		for _, name := range []string{"X1.", "x1", "N1.", "n4", "x y", likeTheID} {
			a.put("catalog/register", `{"Node": "`+name+`", "Address": "10.6.6.6"}`)
		}
		c.log.Join("n4", "")
		sleep(time.Second)
		a.wantValues(`catalog/nodes?filter=Address=="10.6.6.6"`, "Node", "n4. x y x1 "+likeTheID)
		a.want(200, "consul-version", "GET", "catalog/node/n4", "")
		a.put("catalog/deregister", `{"Node": "n4."}`)
		a.wantValues(`catalog/nodes?filter=Address=="10.6.6.6"`, "Node", "x y x1 "+likeTheID)
	}, func(c *node.Config) { c.Admin = ownMachines{c.Admin} })
}
