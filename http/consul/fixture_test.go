package consul_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	nethttp "net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/http"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
)

// cluster is three nodes with a log in memory. The first one is the leader.
type cluster struct {
	*testing.T
	log     *memlog.Log
	members []*memlog.Member
	servers []*http.Server
	logged  *bytes.Buffer
}

// balancer is the address of a trusted proxy.
const balancer = "10.9.9.9"

// withCluster runs a test in virtual time.
func withCluster(t *testing.T, test func(c cluster), options ...func(*node.Config)) {
	withVersion(t, fsm.CommandVersion, test, options...)
}

// withVersion is like withCluster, for a cluster with a member that supports no higher command version.
func withVersion(t *testing.T, version int, test func(c cluster), options ...func(*node.Config)) {
	synctest.Test(t, func(t *testing.T) {
		c := cluster{T: t, log: memlog.New("cluster"), logged: new(bytes.Buffer)}
		defer c.log.Close()
		c.log.SetCommandVersion(version)
		for _, name := range []string{"n1", "n2", "n3"} {
			m := c.log.Join(name, "", options...)
			server, err := http.New(http.Config{
				Node: m.Node, TrustedProxies: []netip.Prefix{netip.MustParsePrefix(balancer + "/32")},
				Logger: slog.New(slog.NewTextHandler(c.logged, nil)),
			})
			if err != nil {
				t.Fatal(err)
			}
			c.members, c.servers = append(c.members, m), append(c.servers, server)
		}
		// A real cluster has also written something before its first client calls, so the index 1 is in the past.
		c.propose(fsm.CreateToken(&auth.Token{
			Name: "first", Hash: auth.NewSecret().Hash(), Permissions: auth.Permissions{Metrics: true},
		}))
		test(c)
	})
}

func (c cluster) propose(op fsm.Command) {
	c.Helper()
	if _, err := c.members[0].Propose(c.Context(), op); err != nil {
		c.Fatal(err)
	}
}

func secure(public ...string) func(*node.Config) {
	return func(c *node.Config) { c.Access = &node.Access{Public: public} }
}

// client calls one node from one address.
type client struct {
	cluster
	address string
	node    int
	headers map[string]string
}

func (c cluster) from(address string) client { return client{cluster: c, address: address} }

func (c client) at(node int) client {
	c.node = node
	return c
}

func (c client) with(header, value string) client {
	c.headers = map[string]string{header: value}
	return c
}

func (c client) withToken(permissions auth.Permissions) client {
	secret := auth.NewSecret()
	c.propose(fsm.CreateToken(&auth.Token{Name: "test", Hash: secret.Hash(), Permissions: permissions}))
	return c.with("X-Consul-Token", string(secret))
}

// forBothAPIs sends the token in the header that the native API takes too.
func (c client) forBothAPIs() client {
	return c.with("Authorization", "Bearer "+c.headers["X-Consul-Token"])
}

func (c client) send(method, path, body string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	c.serve(w, method, path, body)
	return w
}

func (c client) serve(w nethttp.ResponseWriter, method, path, body string) {
	r := httptest.NewRequestWithContext(c.Context(), method, "/v1/"+path, strings.NewReader(body))
	r.RemoteAddr = netip.AddrPortFrom(netip.MustParseAddr(c.address), 40000).String()
	for name, value := range c.headers {
		r.Header.Set(name, value)
	}
	c.servers[c.node].Handler().ServeHTTP(w, r)
}

// want expects a status, and a string in the body.
func (c client) want(status int, text, method, path, body string) *httptest.ResponseRecorder {
	c.Helper()
	w := c.send(method, path, body)
	if w.Code != status || !strings.Contains(w.Body.String(), text) {
		c.Fatalf("%s %s %s: got %d %s, want %d with %q", method, path, body, w.Code, w.Body, status, text)
	}
	return w
}

func (c client) put(path, body string) {
	c.Helper()
	c.want(200, "", "PUT", path, body)
}

func (c client) register(body string) {
	c.Helper()
	c.put("agent/service/register", body)
}

// wantValues expects the values at a path in the response to a read, separated by spaces. A path leads through lists,
// and "*" stands for the keys of an object.
func (c client) wantValues(path, selector, want string) {
	c.Helper()
	var response any
	if err := json.Unmarshal(c.want(200, "", "GET", path, "").Body.Bytes(), &response); err != nil {
		c.Fatal(err)
	}
	if got := strings.Join(valuesAt(response, strings.Split(selector, ".")), " "); got != want {
		c.Fatalf("%s of %s: got %q, want %q", selector, path, got, want)
	}
}

func valuesAt(v any, path []string) (values []string) {
	object, isObject := v.(map[string]any)
	list, isList := v.([]any)
	switch {
	case isList:
		for _, element := range list {
			values = append(values, valuesAt(element, path)...)
		}
	case len(path) == 0:
		return []string{fmt.Sprint(v)}
	case isObject && path[0] == "*":
		for key := range object {
			values = append(values, key)
		}
		slices.Sort(values)
	case isObject:
		return valuesAt(object[path[0]], path[1:])
	}
	return values
}

// wantHealthy expects that both APIs show a number of usable instances of a service.
func (c client) wantHealthy(service string, want int) {
	c.Helper()
	var native api.DiscoverResponse
	var entries []any
	_ = json.Unmarshal(c.send("GET", "services/"+service, "").Body.Bytes(), &native)
	_ = json.Unmarshal(c.send("GET", "health/service/"+service+"?passing", "").Body.Bytes(), &entries)
	if len(native.Instances) != want || len(entries) != want {
		c.Fatalf("the native API shows %d and Consul's API %d usable instances of %s, want %d",
			len(native.Instances), len(entries), service, want)
	}
}

func (c cluster) instance(service, id string) *registry.Instance {
	i, _ := c.members[0].Machine.Catalog().State().Instance(service, id)
	return i
}

// wantNoWrite returns a function that fails the test if the log has grown since.
func (c cluster) wantNoWrite() func() {
	before := c.members[0].Machine.Applied()
	return func() {
		c.Helper()
		if after := c.members[0].Machine.Applied(); after != before {
			c.Fatalf("the log has grown from %d to %d entries, want no write", before, after)
		}
	}
}

func indexOf(w *httptest.ResponseRecorder) uint64 {
	index, _ := strconv.ParseUint(w.Header().Get("X-Consul-Index"), 10, 64)
	return index
}

// blocked is a blocking query in progress.
type blocked struct {
	client
	path     string
	index    uint64
	response chan *httptest.ResponseRecorder
}

// block starts a blocking query at the current index. The path must have a query.
func (c client) block(path string) blocked {
	c.Helper()
	b := blocked{c, path, indexOf(c.send("GET", path, "")), make(chan *httptest.ResponseRecorder, 1)}
	go func() { b.response <- c.send("GET", fmt.Sprintf("%s&index=%d", path, b.index), "") }()
	b.wantWaiting()
	return b
}

func (b blocked) wantWaiting() {
	b.Helper()
	if synctest.Wait(); len(b.response) > 0 {
		b.Fatalf("%s has responded with %s, want it to wait", b.path, (<-b.response).Body)
	}
}

func (b blocked) wantWoken(text string) {
	b.Helper()
	if synctest.Wait(); len(b.response) == 0 {
		b.Fatalf("%s still waits, want a response", b.path)
	}
	if w := <-b.response; indexOf(w) <= b.index || !strings.Contains(w.Body.String(), text) {
		b.Fatalf("%s: got %s at index %d, want %q after index %d", b.path, w.Body, indexOf(w), text, b.index)
	}
}

func sleep(d time.Duration) {
	synctest.Sleep(d)
}
