package consul_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/registry"
)

func TestHostsKeepTheirRegistrationsApart(t *testing.T) {
	withCluster(t, func(c cluster) {
		a, b := c.from("10.0.0.1"), c.from("2001:db8::2")
		a.at(1).register(`{"Name": "web", "Port": 80}`)
		b.at(2).register(`{"Name": "web", "Port": 81}`)
		for node := range 3 {
			a.at(node).wantValues("agent/services", "web.Port", "80")
			b.at(node).wantValues("agent/services", "web.Port", "81")
			a.at(node).wantValues("health/service/web", "Node.Node", "10.0.0.1 2001:db8::2")
		}
		a.wantValues("services/web", "instances.address", "10.0.0.1 2001:db8::2")
		a.wantValues("health/service/web", "Service.Address", " ") // as it was sent
		a.put("agent/service/deregister/web", "")
		a.want(404, "Unknown service ID", "PUT", "agent/service/deregister/web", "")
		a.wantValues("catalog/service/web", "ServicePort", "81")
	})
}

func TestLoopbackIsOneHostOnAllNodes(t *testing.T) {
	withCluster(t, func(c cluster) {
		c.from("127.0.0.1").at(1).register(`{"Name": "web"}`)
		c.from("::1").at(2).wantValues("agent/services", "*", "web")
		c.from("127.0.0.2").wantValues("agent/services", "*", "")
		c.from("127.0.0.1").at(2).wantValues("agent/self", "Config.NodeName", "n1")
		c.from("127.0.0.1").wantValues("catalog/node/N1", "Services.*", "consul web")
		c.from("127.0.0.1").wantValues("catalog/service/consul", "Node", "n1 n2 n3")
	})
}

func TestOnlyATrustedProxyNamesTheHost(t *testing.T) {
	withCluster(t, func(c cluster) {
		for _, test := range []struct{ from, forwarded, want string }{
			{"10.0.0.1", "10.0.0.2", "10.0.0.1"},
			{balancer, "10.0.0.2", "10.0.0.2"},
			{balancer, "10.0.0.3, 10.0.0.2", "10.0.0.2"}, // The client has sent the first address.
			{balancer, "10.0.0.2:4000, " + balancer, "10.0.0.2"},
			{balancer, "127.0.0.1", balancer},
			{balancer, "unknown", balancer},
			{balancer, "", balancer},
		} {
			c.from(test.from).with("X-Forwarded-For", test.forwarded).
				wantValues("agent/self", "Config.NodeName", test.want)
		}
	})
}

func TestAnIDMeansTheHostOfTheCallerOnly(t *testing.T) {
	withCluster(t, func(c cluster) {
		a, b := c.from("10.0.0.1"), c.from("10.0.0.2")
		a.register(`{"Name": "web", "ID": "x", "Check": {"TTL": "1m"}}`)
		for _, path := range []string{
			"service/deregister/x", "service/deregister/x%0010.0.0.1", "service/maintenance/x?enable=true",
			"check/pass/service:x", "check/deregister/service:x",
		} {
			b.want(404, "", "PUT", "agent/"+path, "")
		}
		b.want(404, "", "PUT", "agent/check/register", `{"Name": "new", "ServiceID": "x", "TTL": "1m"}`)
		b.want(404, "", "GET", "agent/service/x", "")
		b.want(404, "", "GET", "agent/health/service/id/x", "")
		b.put("catalog/deregister", `{"Node": "10.0.0.1", "ServiceID": "x"}`)
		a.wantValues("agent/services", "*", "")
	})
}

func TestRegistrationReplacesTheSameIDInAnotherService(t *testing.T) {
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		a.register(`{"Name": "old", "ID": "x", "Check": {"TTL": "1m", "Status": "passing"}}`)
		a.register(`{"Name": "new", "ID": "x"}`)
		a.wantValues("catalog/services", "*", "consul new")
		a.wantValues("health/checks/new", "Status", "passing")
	})
}

func TestACheckMovesToTheInstanceThatRegistersItLast(t *testing.T) {
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		a.register(`{"Name": "first", "Check": {"CheckID": "alive", "TTL": "1m"}}`)
		a.register(`{"Name": "second", "Check": {"CheckID": "alive", "TTL": "1m"}}`)
		a.wantValues("health/node/10.0.0.1", "ServiceName", "second ")
	})
}

func TestConcurrentChecksAreAllKept(t *testing.T) {
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		a.register(`{"Name": "web"}`)
		c.members[1].Pause() // The calls there wait for its state, and then all begin with the same one.
		a.register(`{"Name": "other"}`)
		var calls sync.WaitGroup
		for n := range registry.MaxChecks {
			calls.Go(func() {
				body := fmt.Sprintf(`{"Name": "c%d", "ServiceID": "web", "TTL": "1m"}`, n)
				if w := a.at(1).send("PUT", "agent/check/register", body); w.Code != 200 {
					t.Errorf("%s: got %d %s, want 200", body, w.Code, w.Body)
				}
			})
		}
		sleep(time.Millisecond)
		c.members[1].Resume()
		calls.Wait()
		if got := len(c.instance("web", "web:10.0.0.1").Checks); got != registry.MaxChecks {
			t.Errorf("got %d checks, want %d", got, registry.MaxChecks)
		}
	})
}

func TestANodeThatIsBehindKnowsWhatTheHostHasRegistered(t *testing.T) {
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		for n, call := range []func(){
			func() { a.at(1).wantValues("agent/services", "web.Port", "1") },
			func() { a.at(1).wantValues("health/service/web", "Service.Port", "2") },
			func() { a.at(1).put("agent/check/pass/c3", "") },
			func() { a.at(1).put("agent/check/deregister/c4", "") },
		} {
			c.members[1].Pause()
			a.register(fmt.Sprintf(`{"Name": "web", "Port": %d, "Check": {"CheckID": "c%[1]d", "TTL": "1m"}}`, n+1))
			time.AfterFunc(100*time.Millisecond, c.members[1].Resume)
			call()
		}
	})
}

func TestConsulRegistrationIsAChangeOnlyIfItDiffers(t *testing.T) {
	const first = `{"Name": "web", "Port": 80, "Tags": ["a", "a", "b"], "Check": {"HTTP": "http://localhost:80", ` +
		`"Interval": "5s"}}`
	for _, change := range [][2]string{
		{`"a", "a", "b"`, `"a", "b", "b"`},
		{`"Port": 80,`, `"Port": 80, "Address": "10.0.0.1",`},
		{`"Port": 80,`, `"Port": 80, "Weights": {"Passing": 1, "Warning": 0},`},
		{`"Port": 80,`, `"Port": 80, "EnableTagOverride": true,`},
		{`"5s"`, `"5s", "Notes": "new"`},
	} {
		withCluster(t, func(c cluster) {
			a := c.from("10.0.0.1")
			a.register(first)
			unchanged, query := c.wantNoWrite(), a.block("health/service/web?stale")
			a.at(1).register(first)
			unchanged()
			a.register(strings.Replace(first, change[0], change[1], 1))
			query.wantWoken("")
		})
	}
}

func TestChecksAreTranslated(t *testing.T) {
	const second, day = registry.Duration(time.Second), registry.Duration(24 * time.Hour)
	for request, want := range map[string]registry.Check{
		`"HTTP": "https://0.0.0.0?a=b", "Interval": "100ms", "TLSSkipVerify": true, "Header": {"A": ["1", "2"]}, ` +
			`"Status": "passing"`: {
			Type: "http", Port: 443, Path: "/?a=b", Method: "GET", Headers: map[string]string{"A": "1, 2"}, TLS: true,
			TLSSkipVerify: true,
			Interval:      second, Timeout: 10 * second, Rise: 1, Fall: 1, Status: "healthy", DeregisterAfter: 3 * day,
		},
		`"GRPC": "Shop_Web_1:9/pay", "Interval": "1m", "failures_before_critical": 4, ` +
			`"DeregisterCriticalServiceAfter": "1s"`: {
			Type: "grpc", Port: 9, GRPCService: "pay", Interval: 60 * second, Timeout: 10 * second, Rise: 1, Fall: 4,
			Status:          "unknown",
			DeregisterAfter: 60 * second, Consul: &registry.ConsulCheck{ServerName: "Shop_Web_1"},
		},
		`"TCP": "10.0.0.1:9", "Interval": 2e9`: {
			Type: "tcp", Port: 9, Interval: 2 * second, Timeout: 10 * second, Rise: 1, Fall: 1, Status: "unknown",
			DeregisterAfter: 3 * day,
			Consul:          &registry.ConsulCheck{Address: "10.0.0.1"},
		},
		`"TTL": "48h"`: {Type: "ttl", TTL: 2 * day, Status: "unhealthy", DeregisterAfter: 3 * day},
	} {
		withCluster(t, func(c cluster) {
			c.from("10.0.0.1").register(`{"Name": "web", "Address": "shop_web_1", "Check": {` + request + `}}`)
			got := c.instance("web", "web:10.0.0.1").Checks[0]
			if want.Consul == nil {
				want.Consul = &registry.ConsulCheck{}
			}
			want.Name, want.Consul.Name, want.ChangedAt, want.LeaseIndex = "service:web", "Service 'web' check",
				got.ChangedAt, got.LeaseIndex
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("%s (-want +got):\n%s", request, diff)
			}
		})
	}
}

func TestRefusalsNameWhatIsMissing(t *testing.T) {
	withCluster(t, func(c cluster) {
		a, unchanged := c.from("10.0.0.1"), c.wantNoWrite()
		const badHost = `"Check": {"HTTP": "http://localhost", "Interval": "1s", "Header": {"Host": ["/"]}}`
		for fields, text := range map[string]string{
			badHost: "Host header",

			`"Check": {"Args": ["/bin/true"], "Interval": "1s"}`:          "script and Docker checks",
			`"Check": {"UDP": "localhost:53", "Interval": "1s"}`:          "UDP, H2PING",
			`"Check": {"TCP": "10.0.0.2:80", "Interval": "1s"}`:           "other machines",
			`"Check": {"HTTP": "http://u:p@localhost", "Interval": "1s"}`: "without a password",
			`"Connect": {"SidecarService": {}}`:                           "Connect",
			`"Connect": {"Native": true}`:                                 "Connect",
			`"Proxy": {"Upstreams": [{"Config": {"a": [[1]]}}]}`:          "must not contain lists",
			`"Check": {"Name": "only a name"}`:                            "TTL must be",
			`"Kind": "connect-proxy"`:                                     "Connect",
			`"Namespace": "team"`:                                         "namespaces",
			`"Name": "_hosts"`:                                            "reserved",
			`"Name": "_hosts", "ID": "host"`:                              "reserved",
		} {
			a.want(400, text, "PUT", "agent/service/register", `{"Name": "web", `+fields+`}`)
		}
		for path, text := range map[string]string{
			"kv/a": "key-value store", "txn": "key-value store", "session/create": "sessions",
			"event/fire/x": "user events",
			"query":        "prepared queries", "connect/intentions": "Connect", "config": "Connect",
			"agent/leave": "no agents",
		} {
			a.want(501, text, "PUT", path, "{}")
		}
		a.want(501, "Connect", "GET", "health/connect/web", "")
		a.want(401, "ACL support disabled", "GET", "acl/tokens", "")
		a.want(404, "Invalid URL path", "GET", "agent/nothing", "")
		a.want(405, "method GET not allowed", "GET", "agent/check/pass/x", "")
		a.want(400, "reserved", "PUT", "services/_hosts/instances/host:10.0.0.1", `{"address": "10.0.0.2", "port": 1}`)
		unchanged()
	})
}

func TestReadOfAKeyIsLoggedAndWaits(t *testing.T) {
	withCluster(t, func(c cluster) {
		a, start := c.from("10.0.0.1"), time.Now()
		if w := a.want(404, "", "GET", "kv/app/color?index=70", ""); indexOf(w) != 1 || time.Since(start) > 0 ||
			w.Body.Len() > 0 {
			t.Errorf("got index %d and body %q after %s, want index 1 and no body immediately", indexOf(w), w.Body,
				time.Since(start))
		}
		if got := c.logged.String(); !strings.Contains(got, "key=app/color from=10.0.0.1") {
			t.Errorf("the log has %q, want the key and the caller", got)
		}
		if a.want(404, "", "GET", "kv/app/color?index=1&wait=1m", ""); time.Since(start) < time.Minute {
			t.Errorf("a blocking query took %s, want a minute", time.Since(start))
		}
	})
}

func TestHashOfAnInstanceBlocksUntilItChanges(t *testing.T) {
	withCluster(t, func(c cluster) {
		a, start := c.from("10.0.0.1"), time.Now()
		a.register(`{"Name": "web", "Check": {"TTL": "1m"}}`)
		hash := a.send("GET", "agent/service/web", "").Header().Get("X-Consul-ContentHash")
		time.AfterFunc(time.Second, func() { a.send("PUT", "agent/check/pass/service:web", "") })
		time.AfterFunc(2*time.Second, func() { a.send("PUT", "agent/service/register", `{"Name": "web", "Port": 1}`) })
		if a.wantValues("agent/service/web?hash="+hash, "Port", "1"); time.Since(start) != 2*time.Second {
			t.Errorf("the response came after %s, want 2s", time.Since(start))
		}
	})
}

func TestInstanceCanNotOutgrowARecordOfASnapshot(t *testing.T) {
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		a.register(`{"Name": "web"}`)
		check := `{"Name": "c%d", "ServiceID": "web", "TTL": "1m", "Notes": "` + strings.Repeat("x", 16<<10) + `"}`
		for n := range 8 {
			a.put("agent/check/register", fmt.Sprintf(check, n))
		}
		a.want(400, "size of checks and tags", "PUT", "agent/check/register", fmt.Sprintf(check, 8))
	})
}

func TestHealthByNameHasNoReasonAfterAnError(t *testing.T) {
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.7")
		a.register(`{"Name": "web", "Port": 1}`)
		for _, test := range []struct {
			argument string
			status   int
			reason   string
		}{{"web", 200, "passing"}, {"other", 404, "not found"}, {"web?filter=(", 500, ""}} {
			w := a.want(test.status, "", "GET", "agent/health/service/name/"+test.argument, "")
			if got := w.Header().Get("X-Consul-Reason"); got != test.reason {
				t.Errorf("%s: the reason is %q, want %q", test.argument, got, test.reason)
			}
		}
	})
}
