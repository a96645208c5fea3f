package consul_test

import (
	"context"
	"errors"
	"net"
	"testing"

	"github.com/musterhq/muster/auth"
)

// Registrations resolve names. Tests and fuzzing must not ask real name servers.
func TestMain(m *testing.M) {
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("no name server in tests")
	}}
	_, _ = net.LookupIP("localhost") // The resolver must create its channels outside of virtual time.
	m.Run()
}

func TestChecksKeepTheNamesThatWereWritten(t *testing.T) {
	type names struct{ host, server string }
	for request, want := range map[string]names{
		`"HTTP": "http://10.0.0.1:81"`:                             {},
		`"HTTP": "http://127.0.0.1:81"`:                            {"127.0.0.1:81", ""},
		`"HTTP": "https://10.0.0.1", "Header": {"host": ["shop"]}`: {"shop", "10.0.0.1"},
		`"HTTP": "https://10.0.0.1", "TLSServerName": "shop"`:      {"10.0.0.1", "shop"},
		`"GRPC": "localhost:9", "GRPCUseTLS": true`:                {"", "localhost"},
		// Only the resolver can compare it.
		`"HTTP": "http://[::ffff:127.0.0.1]:81", "Header": {}`: {"[::ffff:127.0.0.1]:81", ""},
	} {
		withCluster(t, func(c cluster) {
			c.from("10.0.0.1").
				register(
					`{"Name": "web", "Address": "localhost", "Check": {"Interval": "1s", "disable_redirects": true, ` +
						request + `}}`)
			check := c.instance("web", "web:10.0.0.1").Checks[0]
			if got := (names{check.Headers["Host"], check.Consul.ServerName}); got != want ||
				!check.Consul.DisableRedirects {
				t.Errorf("%s: got %+v and %+v, want %+v and no redirects", request, got, check.Consul, want)
			}
		})
	}
}

func TestNamesAreResolvedOnlyForCallersThatMayRegisterChecks(t *testing.T) {
	withCluster(t, func(c cluster) {
		c.from("10.0.0.1").withToken(auth.Permissions{Write: auth.Patterns{"web"}}).
			want(403, "checks", "PUT", "agent/service/register",
				`{"Name": "web", "Check": {"TCP": "10.0.0.2:80", "Interval": "1s"}}`)
	}, secure())
}

func TestTimeoutMayExceedTheIntervalOnceAllNodesAreUpgraded(t *testing.T) {
	const slowPage = `{"Name": "web", "Check": {"HTTP": "http://localhost:81", "Interval": "1s", "Timeout": "5s"}}`
	withVersion(t, 1, func(c cluster) {
		host := c.from("10.0.0.1")
		host.register(slowPage)
		host.put("agent/check/register", `{"Name": "disk", "TCP": "localhost:82", "Interval": "2s"}`)
		host.wantValues("health/service/web", "Checks.Timeout", " 2s 1s")

		c.log.SetCommandVersion(2)
		host.register(slowPage)
		host.wantValues("health/checks/web", "Timeout", "5s")
		host.want(400, "timeout", "POST", "services/api/instances",
			`{"address": "10.0.0.1", "port": 1, "checks": [{"type": "tcp", "interval": "1s", "timeout": "5s"}]}`)
	})
}
