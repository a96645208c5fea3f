package openapi

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/test/testcluster"
)

func TestRealResponsesMatchTheDocument(t *testing.T) {
	cluster := testcluster.StartNodes(t, 3, func(i int, c *server.Config) {
		testcluster.WithStableLeader(i, c)
		c.Zone, c.Datacenter, c.Meta = "eu-1a", "eu", map[string]string{"rack": "r1"}
	})
	leader := cluster.Leader()
	c := connectThroughPrefix(t, cluster.URL(leader))
	c.tryRegistrations()
	c.tryUpdates()
	c.tryExits()
	c.tryBatches()
	c.tryPolicies()
	c.tryRollouts()
	c.tryReads()
	c.tryWatches()
	c.tryErrorsOfAllOperations()
	c.tryCluster(fmt.Sprint("n", (leader+1)%3+1), fmt.Sprint("n", (leader+2)%3+1))
	c.trySecureNode()
	for _, response := range c.document.responses() {
		if !c.document.seen[response] {
			t.Errorf("no request of this test has caused the documented response %s", response)
		}
	}
}

func (c client) tryPolicies() {
	const path = "/v1/policies/payments"
	c.call(404, "GET "+path, "")
	c.call(404, "DELETE "+path, "")
	c.call(412, "PUT "+path, "{}", "If-Match", `"1"`)
	c.call(200, "PUT "+path, "{}")
	c.call(412, "DELETE "+path, "", "If-Match", `"1"`)
	c.call(200, "DELETE "+path+"?drain=10ms", "")
	c.call(200, "PUT "+path+"?drain=10ms",
		`{"split": {"2.4": 0.5}, "sticky": {"header": "X-User"}, "pin_header": "Pin", "timeout": "5s",
		"retries": 0, "routes": [{"prefix": "/a", "idempotent": true, "try_timeout": "1s"}]}`)
	c.call(200, "GET "+path, "")
	c.call(200, "GET /v1/policies", "")
	c.call(200, "POST /v1/heartbeats", `{"calls": [{"from": "shop", "to": "payments", "period": "5s", "count": 1,
		"tries": [{"result": "success", "count": 1, "policy": 7, "latencies": [{"up_to": "1ms", "count": 1}]}]}]}`)
}

func (c client) tryRollouts() {
	const policy, rollout, canary = "/v1/policies/shop", "/v1/rollouts/shop", `{"version": "2"}`
	start := func(version string) {
		c.call(201, "PUT /v1/services/shop/instances/v"+version,
			`{"address": "127.0.0.2", "port": `+version+`, "metadata": {"version": "`+version+`"}}`)
	}
	c.call(404, "GET "+rollout, "")
	start("1")
	c.call(200, "PUT "+policy, `{"auto_rollout": "1h"}`)
	c.call(409, "PUT "+policy, `{"split": {"2": 50}}`)
	for _, action := range []string{"/abort", "/promote", "/retry"} {
		c.call(404, "POST "+rollout+action, canary)
	}
	start("2")
	c.call(200, "GET "+rollout, "")
	c.call(200, "GET "+policy, "")
	c.call(409, "POST "+rollout+"/abort", `{"version": "1"}`)
	c.call(200, "POST "+rollout+"/abort?drain=10ms", canary, "Idempotency-Key", "abort")
	c.call(200, "POST "+rollout+"/retry", canary)
	start("3")
	c.call(200, "GET "+rollout+"?version=2", "")
	c.call(200, "POST "+rollout+"/promote", canary)
	c.call(409, "POST "+rollout+"/retry", canary)
}

// connectThroughPrefix puts a proxy with a path prefix in front of a node.
// The client finds its base URL in the document.
func connectThroughPrefix(t *testing.T, node string) client {
	target, _ := url.Parse(node)
	proxy := httptest.NewServer(http.StripPrefix("/muster", httputil.NewSingleHostReverseProxy(target)))
	t.Cleanup(proxy.Close)
	location, _ := url.Parse(proxy.URL + "/muster/v1/openapi.yaml")
	response, err := testcluster.Get(t.Context(), location.String())
	if err != nil || response.Status != 200 {
		t.Fatalf("got %d %s and the error %v, want the document", response.Status, response.Body, err)
	}
	d := newDocument(t, response.Body)
	base, err := location.Parse(d.root.get("servers").get("0").get("url").value.(string))
	if err != nil {
		t.Fatal(err)
	}
	return client{t, d, strings.TrimSuffix(base.String(), "/"), proxy.Client()}
}

const (
	instances = "/v1/services/payments/instances"
	p1        = instances + "/p1"
	unknown   = instances + "/unknown"
	minimal   = `{"address": "127.0.0.2", "port": 1}`

	full = `{"service": "payments", "id": "p1", "address": "127.0.0.2", "port": 1, "zone": "eu-1a", "weight": 5,
		"tags": ["v2", "blue"], "metadata": {"version": "2.3.1"},
		"lease": {"ttl": "1h", "deregister_after": "1h30m"}, "registration_id": "own", "checks": [
		{"name": "web", "type": "http", "port": 1, "interval": "1h", "timeout": "1.5s",
			"rise": 2, "fall": 2, "path": "/ready",
			"method": "HEAD", "headers": {"X-A": "b"}, "expect_status": 204, "tls": true, "tls_skip_verify": true},
		{"type": "grpc", "grpc_service": "pay", "interval": "1h"},
		{"type": "ttl", "ttl": "1h", "deregister_after": "1h"}]}`
)

func (c client) tryRegistrations() {
	for _, line := range []string{"PUT " + p1, "POST " + instances} {
		created := c.call(201, line, full, "If-None-Match", "*", "Idempotency-Key", "key-"+line[:3])
		c.call(200, line+"?reregister=true", full, "Muster-Cluster", created.header.Get("Muster-Cluster"))
		c.call(409, line+"?reregister=true", strings.Replace(full, "own", "other", 1))
		c.call(412, line, full, "If-Match", `"1"`)
		c.call(400, line, `{"address": "127.0.0.2", "port": 65536}`)
		c.call(400, line, `{"address": "127.0.0.2", "port": 1, "colour": "red"}`)
		c.call(400, line, `{"address": "127.0.0.2", "port": 1, "lease": {"ttl": "15"}}`)
		c.call(409, "DELETE "+p1+"?registration_id=other", "")
		c.call(412, "DELETE "+p1, "", "If-Match", `"1"`)
		c.call(200, "DELETE "+p1+"?registration_id=own", "")
	}
	c.call(404, "DELETE "+unknown, "")
	c.call(201, "PUT "+p1, full)
	c.call(201, "POST /v1/services/team%2Forders/instances", minimal)
	c.call(400, "PUT /v1/services/.hidden/instances/h1", minimal)
}

func (c client) tryUpdates() {
	c.call(200, "PUT "+p1+"/health", `{"status": "unhealthy", "output": "cold", "registration_id": "own"}`)
	c.call(200, "PUT "+p1+"/health", `{"status": "warning", "check": "ttl"}`)
	c.call(404, "PUT "+p1+"/health", `{"status": "healthy", "check": "unknown"}`)
	c.call(409, "PUT "+p1+"/health", `{"status": "healthy", "registration_id": "other"}`)
	c.call(400, "PUT "+p1+"/health", `{"status": "fine"}`)

	c.call(204, "POST "+p1+"/heartbeat", "")
	c.call(404, "POST "+unknown+"/heartbeat", "")
	c.call(409, "POST "+p1+"/heartbeat", `{"registration_id": "other"}`)

	c.call(404, "PUT "+unknown+"/maintenance", `{"enabled": true}`)
	c.call(400, "PUT "+p1+"/maintenance", `{}`)
	c.call(201, "PUT "+instances+"/gone", minimal)
	c.call(200, "PUT "+instances+"/gone/maintenance", `{"enabled": true, "reason": "bad disk"}`)
	c.call(200, "DELETE "+instances+"/gone", "")
	c.call(200, "PUT /v1/hosts/127.0.0.1/maintenance?drain=10ms", `{"enabled": true, "reason": "kernel"}`)
	c.call(200, "GET /v1/maintenance", "")
	c.call(200, "PUT /v1/hosts/127.0.0.1/maintenance", `{"enabled": false}`)
	c.call(200, "PUT "+instances+"/gone/maintenance", `{"enabled": false}`)
}

func (c client) tryExits() {
	for _, exit := range []string{"exit_status=3", "exit_status=3", "exit_signal=SIGKILL"} {
		c.call(201, "PUT "+instances+"/crashing", minimal)
		c.call(200, "DELETE "+instances+"/crashing?"+exit, "")
	}
	c.call(400, "DELETE "+p1+"?exit_status=256", "")
	c.call(400, "DELETE "+p1+"?exit_signal=9", "")

	const line = "POST /v1/services/payments/failed-starts"
	c.call(200, line, `{"id": "p9", "address": "127.0.0.2", "version": "2.4", "exit": {"status": 3}}`,
		"Idempotency-Key", "failed-start")
	c.call(200, line, `{"id": "p1", "address": "127.0.0.2", "exit": {"signal": "SIGSEGV"}}`)
	c.call(400, line, `{"id": "p9", "address": "127.0.0.2", "exit": {"signal": "segv"}}`)
	c.call(400, line, `{"address": "127.0.0.2", "exit": {"status": 3}}`)
}

func (c client) tryBatches() {
	c.call(201, "PUT "+instances+"/p2", minimal)
	c.call(200, "POST /v1/batch?reregister=false", `{"operations": [
		{"register": {"service": "payments", "id": "p3", "address": "127.0.0.3", "port": 1, "lease": {"ttl": "1s"}}},
		{"deregister": {"service": "payments", "id": "p2"}},
		{"health": {"service": "payments", "id": "p1", "status": "healthy", "registration_id": "own"}}]}`)
	c.call(404, "POST /v1/batch", `{"operations": [{"deregister": {"service": "payments", "id": "unknown"}}]}`)
	c.call(409, "POST /v1/batch",
		`{"operations": [{"deregister": {"service": "payments", "id": "p1", "registration_id": "other"}}]}`)
	c.call(400, "POST /v1/batch", `{"operations": [{}]}`)

	c.call(200, "POST /v1/heartbeats",
		`{"instances": [{"service": "team/orders", "id": "127.0.0.2:1", "digest": "7a3e"},
		{"service": "payments", "id": "unknown"}, {"service": "payments", "id": "p1", "registration_id": "other"}]}`)
	c.call(200, "POST /v1/heartbeats", `{"calls": [
		{"from": "web", "to": "payments", "period": "5m", "count": 750, "failed": 15,
			"latencies": [{"up_to": "50ms", "count": 700}]}]}`)
}

func (c client) tryReads() {
	response, err := testcluster.Do(c.t.Context(), "PUT", c.base+"/v1/catalog/register",
		`{"Node": "h1", "Address": "127.0.0.4", "Service": {"Service": "payments"}, "Check": {"Name": "disk", `+
			`"Status": "critical"}}`)
	if err != nil || response.Status != 200 {
		c.t.Fatalf("the registration with Consul's API: %d %s %v", response.Status, response.Body, err)
	}
	testutil.Eventually(c.t, timeout, func() error {
		if c.call(200, "GET "+instances+"/p3", "").field("expired") != "true" {
			return errors.New("the lease has not expired")
		}
		return nil
	})
	header := c.call(200, "GET /v1/services/payments?status=any", "").header
	consistency := "consistency=linearizable&max_stale=1m&wait=5s&min_index=1&cluster=" + header.Get("Muster-Cluster")
	selection := "&tag=v2&tag=blue&zone=eu-1a&meta.version=2.3.1&filter=" + url.QueryEscape("port == 1")
	for path, more := range map[string]string{
		"/v1/services": selection + "&index=1", "/v1/services/payments": selection + "&index=1&status=any",
		"/v1/prometheus/targets": selection + "&service=payments&service=web&status=any",
		"/v1/transitions":        "&index=1&service=payments&id=p1&since=1h&until=0s&limit=1",
		"/v1/history":            "&service=payments&id=p1&since=1h&until=0s&limit=1",
		"/v1/maintenance":        "", "/v1/cluster/snapshot": "&stale=true", p1: "",
	} {
		c.call(200, "GET "+path, "")
		c.call(200, "GET "+path+"?"+consistency+more, "")
		c.call(504, "GET "+path+"?min_index=1000000&wait=1ms", "")
		c.call(400, "GET "+path+"?consistency=strong", "")
	}
	for _, path := range []string{"/v1/services/unknown", unknown} {
		c.call(404, "GET "+path, "")
	}
	for _, path := range []string{
		"/v1/calls", "/v1/calls?service=payments", "/v1/calls/series?service=payments&service=web", "/v1/me",
		"/v1/tokens", "/v1/conditions", "/v1/conditions?service=payments&brief=true",
		"/healthz", "/readyz", "/metrics", "/metrics/services", "/v1/openapi.yaml",
	} {
		c.call(200, "GET "+path, "")
	}
	c.call(400, "GET /v1/calls/series", "")
	c.call(404, "GET /v1/services/unknown/access", "")
	c.call(409, "POST /v1/certificates", `{"service": "shop", "csr": "none"}`)
	c.call(409, "POST /v1/tokens", `{"name": "shop", "permissions": {"metrics": true}}`)
}

func (c client) tryWatches() {
	for _, format := range []string{typeLines, typeEvents} {
		w := c.watch(format, "all=true&ack=web&caller=web&transitions=true&status=any")
		id := w.await("hello").field("watch")
		w.await("reset")
		w.await("snapshot")
		c.call(201, "PUT "+instances+"/watched", minimal)
		w.await("delta")
		c.call(200, "GET /v1/services/payments/watchers", "")
		index := c.call(200, "DELETE "+instances+"/watched?drain=10ms", "").field("index")
		w.await("transitions")
		c.watch(format, "service=unknown&service=other", "Last-Event-ID", index).await("bookmark")

		c.call(204, "POST /v1/watch/"+id+"/ack", `{"index": 1}`)
		c.call(409, "POST /v1/watch/"+id+"/ack", `{"index": 1000000}`)
		c.call(204, "DELETE /v1/watch/"+id, "")
	}
	c.call(404, "POST /v1/watch/unknown/ack", `{"index": 1}`)
	c.call(404, "DELETE /v1/watch/unknown", "")
}

func (c client) tryErrorsOfAllOperations() {
	for _, op := range c.document.operations() {
		c.call(400, op.method+" "+pathVariable.ReplaceAllString(op.path, "x")+"?unknown=1", "")
	}
}

// tryCluster ends with a node less, and with another leader.
func (c client) tryCluster(next, removed string) {
	backup := c.call(200, "GET /v1/cluster/snapshot", "").body
	c.call(200, "PUT /v1/cluster/snapshot?tokens=keep", backup, "Content-Type", "application/octet-stream")
	c.call(200, "GET /v1/transitions", "")
	for _, path := range []string{"/v1/cluster/self", "/v1/cluster/self/diagnosis"} {
		c.call(200, "GET "+path+"?node="+next, "")
		c.call(404, "GET "+path+"?node=unknown", "")
	}
	c.call(200, "GET /v1/cluster", "")
	c.call(200, "GET /v1/cluster?addresses=true", "")
	c.call(409, "POST /v1/cluster", "")
	c.call(404, "DELETE /v1/cluster/nodes/unknown", "")
	c.call(200, "DELETE /v1/cluster/nodes/"+removed+"?force=true", "")
	c.call(404, "POST /v1/cluster/leadership", `{"to": "unknown"}`)
	c.call(409, "POST /v1/cluster/leadership", "", "Muster-Cluster", "other")
	c.call(200, "POST /v1/cluster/leadership", `{"to": "`+next+`"}`)
	c.call(200, "GET /v1/cluster/events?since=1h&until=0s&limit=100", "")
}

// trySecureNode starts a node with TLS that waits for two others.
func (c client) trySecureNode() {
	pki := testutil.NewPKI(c.t)
	node, err := server.Start(c.t.Context(), server.Config{
		ID: "n1", DataDir: c.t.TempDir(), TLSDir: filepath.Join(pki, "n1"), BootstrapExpect: 3,
		Join:     []string{testutil.FreeAddress(c.t)},
		HTTPAddr: "127.0.0.1:0", PeerAddr: "127.0.0.1:0", GossipAddr: "127.0.0.1:0",
	})
	if err != nil {
		c.t.Fatal(err)
	}
	defer func() { _ = node.Close(context.Background()) }()
	config, err := testcluster.ClientTLS(filepath.Join(pki, "operator"))
	pair, pairErr := auth.OpenKeyPair(filepath.Join(pki, "operator"))
	if err := errors.Join(err, pairErr); err != nil {
		c.t.Fatal(err)
	}
	anonymous := client{
		c.t, c.document, node.URL(), &http.Client{Transport: &http.Transport{TLSClientConfig: config.Clone()}},
	}
	config.Certificates = []tls.Certificate{*pair.Get()}
	operator := client{c.t, c.document, node.URL(), &http.Client{Transport: &http.Transport{TLSClientConfig: config}}}

	anonymous.call(200, "GET /v1/openapi.yaml", "")
	anonymous.call(503, "GET /readyz", "")
	anonymous.call(401, "GET /v1/me", "")
	operator.call(503, "GET /v1/services", "")
	operator.call(200, "GET /v1/cluster", "")
	operator.call(200, "GET /v1/cluster/self", "")
	operator.call(201, "POST /v1/cluster", `{"force": true}`)
	testutil.Eventually(c.t, timeout, node.Ready)
	operator.call(409, "DELETE /v1/cluster/nodes/n1", "")
	operator.call(200, "GET /v1/cluster/self/diagnosis", "")

	token := operator.call(201, "POST /v1/tokens", `{"name": "shop", "expires_in": "720h",
		"permissions": {"read": ["pay*"], "write": ["payments"], "checks": true, "metrics": false, "operator": false}}`)
	bearer := []string{"Authorization", "Bearer " + token.field("secret")}
	anonymous.call(200, "GET /v1/me", "", bearer...)
	anonymous.call(201, "PUT "+p1, minimal, bearer...)
	anonymous.call(200, "GET /v1/transitions?service=payments&id=p1", "", bearer...)
	anonymous.call(403, "POST /v1/batch",
		`{"operations": [{"deregister": {"service": "orders", "id": "o1"}}]}`, bearer...)
	operator.call(200, "GET /v1/tokens", "")
	operator.tryIdentity()
	backup := operator.call(200, "GET /v1/cluster/snapshot", "").body
	operator.call(409, "PUT /v1/cluster/snapshot?tokens=restore", backup, "Content-Type", "application/octet-stream")
	operator.call(200, "DELETE /v1/tokens/"+token.field("id"), "")
	operator.call(404, "DELETE /v1/tokens/"+token.field("id"), "")
}

func (c client) tryIdentity() {
	request, err := auth.NewCertificateRequest()
	if err != nil {
		c.t.Fatal(err)
	}
	c.call(200, "POST /v1/certificates", fmt.Sprintf(`{"service": "shop", "csr": %q}`, request.CSR))
	c.call(200, "PUT "+p1, `{"address": "127.0.0.1", "port": 80, "identity": true}`)
	c.call(200, "PUT /v1/policies/payments", `{"access": {"allow": ["shop"], "enforce": true}}`)
	c.call(200, "POST /v1/heartbeats",
		`{"listener": {"service": "payments", "id": "p1", "period": "1h", "callers": [{"name": "shop", "age": "1s"}]},
		"calls": [{"from": "shop", "to": "payments", "period": "5s", "count": 1,
			"identity": "shop", "encrypted": true}]}`)
	c.call(200, "GET /v1/services/payments/access", "")
	c.call(200, "GET /v1/calls", "")
}
