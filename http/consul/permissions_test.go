package consul_test

import (
	"regexp"
	"testing"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

func writes(services ...string) auth.Permissions { return auth.Permissions{Write: services} }

// Both applications run on the same host, so only their tokens tell them apart.
func TestWriteNeedsThePermissionForEveryServiceThatItChanges(t *testing.T) {
	withCluster(t, func(c cluster) {
		host := c.from("10.0.0.1")
		owner := host.withToken(writes("db", "_hosts"))
		other := host.withToken(auth.Permissions{Read: auth.Patterns{"*"}, Write: auth.Patterns{"web"}})
		const db, external = `{"Name": "db", "ID": "db1", "Check": {"CheckID": "alive", ` +
			`"TTL": "1m"}}`, `{"Node": "x1", "Address": "10.1.0.1"`
		owner.register(db)
		owner.register(`{"Name": "db", "ID": "db2"}`)
		owner.put("agent/check/register", `{"Name": "disk", "TTL": "1m"}`)
		owner.put("catalog/register", external+`, "Service": {"Service": "db"}}`)
		other.put("catalog/register", external+`, "Service": {"Service": "web"}}`)
		unchanged := c.wantNoWrite()
		for _, call := range [][2]string{
			{"agent/service/register", db},
			{"agent/service/register", `{"Name": "db", "ID": "db2"}`}, // It would change nothing.
			{"agent/service/register", `{"Name": "web", "ID": "db1"}`},
			{"agent/service/register", `{"Name": "web", "Check": {"CheckID": "alive", "TTL": "1m"}}`},
			{"agent/service/register", `{"Name": "web", "Check": {"CheckID": "disk", "TTL": "1m"}}`},
			{"agent/service/deregister/db1"},
			{"agent/service/maintenance/db1?enable=true"},
			{"agent/maintenance?enable=true"},
			{"agent/check/register", `{"Name": "new", "ServiceID": "db1", "TTL": "1m"}`},
			{"agent/check/register", `{"Name": "new", "TTL": "1m"}`},
			{"agent/check/deregister/alive"},
			{"agent/check/deregister/disk"},
			{"agent/check/pass/alive"},
			{"agent/check/fail/alive"}, // It would be a heartbeat.
			{"agent/check/pass/disk"},
			{"catalog/register", `{"Node": "x1", "Address": "10.6.6.6"}`},
			{"catalog/deregister", `{"Node": "x1"}`},
			{"catalog/deregister", `{"Node": "10.0.0.1", "ServiceID": "db1"}`},
		} {
			needs := "write permission for service db"
			if regexp.MustCompile(`disk|agent/maintenance|"new", "TTL"`).MatchString(call[0] + call[1]) {
				needs = "write permission for service _hosts"
			}
			other.want(403, needs, "PUT", call[0], call[1])
			host.want(403, "requires a token", "PUT", call[0], call[1])
		}
		other.forBothAPIs().want(403, "write permission for service _hosts",
			"PUT", "services/_hosts/instances/host:10.0.0.1/health", `{"check": "disk", "status": "healthy"}`)
		other.want(403, "checks", "PUT", "agent/service/register",
			`{"Name": "web", "Check": {"TCP": "localhost:80", "Interval": "1s"}}`)
		other.want(403, "_hosts", "PUT", "catalog/register",
			`{"Node": "x2", "Address": "10.1.0.2", "Check": {"Name": "down"}}`)
		c.from("10.0.0.2").with("X-Consul-Token", string(auth.NewSecret())).
			want(403, "token is invalid", "GET", "agent/self", "")
		unchanged()
		c.from("10.0.0.2").withToken(auth.Permissions{Read: auth.Patterns{"*"}}).
			want(403, "", "PUT", "agent/maintenance?enable=true", "")
	}, secure())
}

func TestReadsShowOnlyReadableServices(t *testing.T) {
	withCluster(t, func(c cluster) {
		anonymous := c.from("10.0.0.1")
		all, reader := anonymous.withToken(writes("*")),
			anonymous.withToken(auth.Permissions{Read: auth.Patterns{"web"}})
		for _, name := range []string{"web", "db", "public"} {
			all.register(`{"Name": "` + name + `", "Check": {"TTL": "1m"}}`)
		}
		all.put("catalog/register", `{"Node": "x1", "Address": "10.1.0.1", "Service": {"Service": "db"}}`)
		for c, want := range map[*client]string{&reader: "public web", &anonymous: "public"} {
			c.wantValues("catalog/services", "*", want)
			c.wantValues("agent/services", "*", want)
			c.wantValues("catalog/node/10.0.0.1", "Services.*", want)
			c.wantValues("health/state/critical", "ServiceName", want)
			c.wantValues("health/node/10.0.0.1?filter=Type==ttl", "ServiceName", want)
			for _, path := range []string{
				"health/service/db", "health/service/none", "health/checks/db?index=1", "catalog/service/consul",
				"agent/service/db",
				"agent/health/service/id/db",
			} {
				c.want(403, "read permission for ", "GET", path, "")
			}
		}
		reader.wantValues("health/service/WEB", "Service.Service", "web")
		anonymous.wantValues("catalog/nodes", "Node", "10.0.0.1")
		anonymous.want(200, "null", "GET", "catalog/node/x1", "")
		for _, path := range []string{"agent/self", "agent/members", "status/leader", "status/peers"} {
			anonymous.want(403, "", "GET", path, "")
			anonymous.want(200, "", "GET", path+"?token="+reader.headers["X-Consul-Token"], "")
		}
	}, secure("public"))
}

// No other service is on the hosts yet, so another tenant could only harm those that come later.
func TestTokenCanNotPrepareTheHostOfOthers(t *testing.T) {
	withCluster(t, func(c cluster) {
		c.from("10.0.0.1").withToken(writes("_hosts")).put("agent/maintenance?enable=true", "")
		otherTenant := c.from("10.6.6.6").withToken(writes("web"))
		unchanged := c.wantNoWrite()
		for _, call := range [][2]string{
			{"catalog/register", `{"Node": "10.0.0.1", "SkipNodeUpdate": true, "Service": {"Service": "web"}}`},
			{"catalog/register", `{"Node": "n1", "SkipNodeUpdate": true, "Service": {"Service": "web"}}`},
			{"catalog/register", `{"Node": "10.0.0.2", "Address": "10.0.0.2", "NodeMeta": {"env": "prod"}}`},
			{"catalog/deregister", `{"Node": "10.0.0.1"}`},
			{"catalog/deregister", `{"Node": "10.0.0.1", "CheckID": "_node_maintenance"}`},
		} {
			otherTenant.want(403, "write permission for service _hosts", "PUT", call[0], call[1])
		}
		otherTenant.want(500, "reserved", "PUT", "catalog/register",
			`{"Node": "x1", "Address": "10.1.0.1", "Service": {"Service": "_hosts", "ID": "host", `+
				`"Address": "10.6.6.6"}}`)
		otherTenant.forBothAPIs().want(403, "_hosts", "DELETE", "services/_hosts/instances/host:10.0.0.1", "")
		unchanged()
	}, secure())
}

// The checks of a host go to its address, so a new address makes the nodes connect there.
func TestMovingACheckedHostNeedsThePermissionForChecks(t *testing.T) {
	withCluster(t, func(c cluster) {
		record := registry.Instance{
			Service: registry.HostService, ID: "host:x1", Address: "127.0.0.7",
			Consul: &registry.Consul{Host: "x1", ID: "host"},
			Checks: []registry.Check{{Type: registry.CheckTCP, Port: 22}},
		}
		c.propose(fsm.Write{Operations: []operation.Operation{operation.Register{Instance: record.Normalize()}}})
		a := c.from("10.0.0.1").withToken(writes("_hosts")).forBothAPIs()
		a.want(403, "checks permission", "PUT", "catalog/register", `{"Node": "x1", "Address": "127.0.0.8"}`)
		a.put("hosts/x1/maintenance", `{"enabled": true}`)
	}, secure())
}
