package consul

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registrar/remote"
)

// fakeConsul does what the real one in test/interop can't: it is newer, and changes during a list.
type fakeConsul struct {
	mu        sync.Mutex
	services  map[string]string // the response of health/service, by name
	filtered  string            // the service with hidden instances
	afterRead func(path string)
}

func (c *fakeConsul) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.afterRead(r.URL.Path)
	name, isService := strings.CutPrefix(r.URL.Path, "/v1/health/service/")
	if !isService {
		_ = json.NewEncoder(w).Encode(c.services)
		return
	}
	if name == c.filtered {
		w.Header().Set(filteredHeader, "true")
	}
	_, _ = io.WriteString(w, "["+c.services[name]+"]")
}

// element returns an instance of web. Its fields and its checks are JSON without brackets.
func element(fields, checks string) string {
	return fmt.Sprintf(`{"Node": {"Node": "n", "Address": "127.0.0.1"},
		"Service": {"Service": "web", "ID": "a", %s}, "Checks": [%s]}`, fields, checks)
}

func startFake(t *testing.T, web string) (*fakeConsul, *Datacenter) {
	t.Helper()
	fake := &fakeConsul{
		services:  map[string]string{"consul": "{}", "web": web, "other": "not chosen, so never read"},
		afterRead: func(string) {},
	}
	server := httptest.NewServer(fake)
	t.Cleanup(server.Close)
	client, err := remote.NewClient(remote.Config{URL: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return fake, &Datacenter{Client: client, Owner: "consul:dc1", Services: auth.Patterns{"WE*", "consul"}}
}

func TestCopyOfAnInstance(t *testing.T) {
	const plain = "127.0.0.1:1 [] 1 healthy"
	for _, test := range []struct{ fields, checks, want string }{
		{`"Port": 1`, `{"Status": "warning"}`, plain},
		{`"Port": 2, "Address": "db", "Tags": ["", "a"], "Weights": {"Passing": 5}`, "", "db:2 [a] 5 healthy"},
		{
			`"Port": 1`, `{"Name": "disk", "Status": "critical", "Output": "full\n"}, {"Status": "passing"}`,
			"127.0.0.1:1 [] 1 unhealthy disk is critical in Consul: full",
		},
		{`"Port": 0`, "", "instance has no port; set one in Consul"},
		{`"Port": 1, "Kind": "connect-proxy"`, "", ""},
		{`"Port": 1, "Meta": {"muster.owner": "consul:dc2"}`, "", ""},
		{`"Port": 1, "Meta": {"muster.owner": "cluster:west"}`, "", ""},
		{`"Port": 1, "Meta": {"muster.owner": "kubernetes:prod"}`, "", plain},
	} {
		_, datacenter := startFake(t, element(test.fields, test.checks))
		entries, err := datacenter.List(t.Context())
		var got strings.Builder
		for _, e := range entries {
			if e.Err != nil {
				got.WriteString(e.Err.Error())
				continue
			}
			i := e.Instance
			fmt.Fprintf(&got, "%s:%d %v %d ", i.Address, i.Port, i.Tags, i.Weight)
			fmt.Fprintln(&got, e.Health.Status, e.Health.Output)
		}
		if err != nil || strings.TrimSpace(got.String()) != test.want {
			t.Errorf("%s %s: got %q, %v, want %q", test.fields, test.checks, &got, err, test.want)
		}
	}
}

func TestListThatMayBeIncompleteIsAnError(t *testing.T) {
	tests := map[string]struct {
		change func(*fakeConsul)
		want   string
	}{
		"no permissions": {func(c *fakeConsul) { clear(c.services) }, "node:read"},
		"a hidden node":  {func(c *fakeConsul) { c.filtered = "web" }, "node:read"},
		"a hidden service": {func(c *fakeConsul) {
			delete(c.services, "web")
			c.filtered = "web"
		}, "service:read"},
		"permissions end during the list": {func(c *fakeConsul) {
			c.afterRead = func(string) { clear(c.services) }
		}, "node:read"},
		"permissions begin during the list": {func(c *fakeConsul) {
			clear(c.services)
			c.afterRead = func(path string) {
				if strings.HasSuffix(path, "/web") {
					c.services["consul"] = "{}"
				}
			}
		}, "node:read"},
		"one read fails": {func(c *fakeConsul) { c.services["web2"] = "{" }, "web2"},
		"the address leads to Muster": {func(c *fakeConsul) {
			c.services["web"] = element(`"Meta": {"muster.owner": "consul:dc1"}`, "")
		}, "not Consul"},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			fake, datacenter := startFake(t, element(`"Port": 1`, ""))
			if entries, err := datacenter.List(t.Context()); err != nil || len(entries) != 1 {
				t.Fatalf("before the change: got %v, %v", entries, err)
			}
			fake.mu.Lock()
			test.change(fake)
			fake.mu.Unlock()
			if _, err := datacenter.List(t.Context()); err == nil || !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v, want an error with %q", err, test.want)
			}
		})
	}
}

// A refused instance may keep a copy, which a lost permission must not remove.
func TestHiddenServiceWithOnlyRefusedInstancesIsAnError(t *testing.T) {
	fake, datacenter := startFake(t, element(`"Port": 0`, ""))
	if _, err := datacenter.List(t.Context()); err != nil {
		t.Fatal(err)
	}
	fake.mu.Lock()
	delete(fake.services, "web")
	fake.filtered = "web"
	fake.mu.Unlock()
	if _, err := datacenter.List(t.Context()); err == nil {
		t.Error("got a list without the hidden service, want an error")
	}
}
