package consul_test

import (
	"bytes"
	"encoding/json"
	"net/url"
	"strings"
	"testing"

	"github.com/musterhq/muster/fsm"
)

// FuzzCall sends any call to a cluster with a few instances. A refused call must change nothing. After any other, the
// reads must still give JSON, and a backup must be valid.
func FuzzCall(f *testing.F) {
	f.Add(true, "agent/service/register", "replace-existing-checks",
		`{"name": "web", "ID": "a b", "Ports": [{"Name": "x", "Port": 1}],
		"Meta": {"a": "b"}, "Checks": [{"TTL": 1e9}, `+
			`{"HTTP": "http://localhost/a b", "Interval": "1s", "Header": {"A": ["b"]}}]}`)
	f.Add(true, "agent/check/register", "", `{"Name": "x", "GRPC": "[::1]:1/a", "Interval": "1s"}`)
	f.Add(true, "agent/check/update/service:web", "", `{"Status": "warning", "Output": "a\nb"}`)
	f.Add(true, "agent/maintenance", "enable=1&reason=%00%ff", "")
	f.Add(true, "catalog/register", "", `{"Node": "x1", "Address": "a.example",
		"Checks": [null, {"Name": "c", "Definition": {"Interval": 5}}],
		"Service": {"Service": "db", "Kind": "connect-proxy", `+
		`"Proxy": {"Upstreams": [{"Config": {"a": 1}}]}, "Connect": {"Native": true}}}`)
	f.Add(true, "catalog/deregister", "", `{"Node": "x1", "CheckID": "\u0000"}`)
	f.Add(false, "health/service/web",
		"pretty&index=2&wait=1s&tag=a&filter=Checks.Definition.Header.A is empty or x in Node.Meta", "")
	f.Add(false, "catalog/services",
		"node-meta=a&filter=ServicePorts.Port == 1 and not ServiceConnect.Native == true", "")
	f.Fuzz(func(t *testing.T, write bool, path, query, body string) {
		withCluster(t, func(c cluster) {
			a, method := c.from("10.0.0.1"), map[bool]string{false: "GET", true: "PUT"}[write]
			a.register(passingWeb)
			a.put("catalog/register", `{"Node": "x1", "Address": "10.1.0.1", "Service": {"Service": "db"}}`)
			params, _ := url.ParseQuery(query)
			params.Set("wait", "1ms")
			unchanged := c.wantNoWrite()
			if strings.HasPrefix(path, "watch") {
				return // It never ends.
			}
			w := a.send(method, (&url.URL{Path: "/" + path}).EscapedPath()[1:]+"?"+params.Encode(), body)
			if strings.Contains(w.Body.String(), "internal error") {
				t.Fatalf("got %d %s, want no internal error; the log has %s", w.Code, w.Body, c.logged)
			}
			if w.Code >= 300 {
				unchanged()
			}
			for _, path := range []string{
				"health/state/any", "health/service/db", "catalog/node/x1", "agent/services",
			} {
				if body := a.want(200, "", "GET", path, "").Body.Bytes(); !json.Valid(body) {
					t.Fatalf("%s: got %s, want JSON", path, body)
				}
			}
			if _, err := fsm.Inspect(
				bytes.NewReader(a.want(200, "", "GET", "cluster/snapshot", "").Body.Bytes())); err != nil {
				t.Fatal(err)
			}
		})
	})
}
