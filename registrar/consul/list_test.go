package consul

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registrar/remote"
	"github.com/musterhq/muster/registry"
)

// fakeConsul does what the real one in test/interop can't: it is newer, and changes during a list.
type fakeConsul struct {
	mu        sync.Mutex
	services  map[string]string // the response of health/service, by name
	filtered  string            // the service with hidden instances
	denied    string            // the path that is forbidden
	afterRead func(path string)
}

func (c *fakeConsul) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	defer c.afterRead(r.URL.Path)
	name, isService := strings.CutPrefix(r.URL.Path, "/v1/health/service/")
	switch {
	case r.URL.Path == "/v1/catalog/services":
		_ = json.NewEncoder(w).Encode(c.services)
		return
	case r.URL.Path == c.denied:
		w.WriteHeader(http.StatusForbidden)
		return
	case !isService:
		w.WriteHeader(http.StatusNotFound)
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
	return fake, restart(client)
}

// restart returns a datacenter that has not listed yet, and whose copies are those of the entries.
func restart(client *remote.Client, entries ...registrar.Entry) *Datacenter {
	return &Datacenter{
		Client: client, Owner: "consul:dc1", Services: auth.Patterns{"WE*", "consul"},
		Registered: func(context.Context) (copies []*registry.Instance, _ error) {
			for _, e := range entries {
				copies = append(copies, &e.Instance)
			}
			return copies, nil
		},
	}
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

// keeps reports whether a refused entry keeps the copy of an earlier one.
func keeps(entries []registrar.Entry, earlier registrar.Entry) bool {
	return slices.ContainsFunc(entries, func(e registrar.Entry) bool {
		return e.Err != nil && e.Key() == earlier.Key()
	})
}

func TestCopyStaysWhileItsOriginalMayBeHidden(t *testing.T) {
	for name, test := range map[string]struct {
		filtered, denied string
		stays            bool
	}{
		"the response is marked":    {filtered: "web", stays: true},
		"the service is unreadable": {denied: "/v1/config/service-defaults/web", stays: true},
		"the node is unreadable":    {denied: "/v1/coordinate/node/n", stays: true},
		"the instance is gone":      {},
	} {
		// A refused instance counts too, because it may keep a copy.
		for _, fields := range []string{`"Port": 1`, `"Port": 0`} {
			fake, running := startFake(t, element(fields, ""))
			before, err := running.List(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			fake.mu.Lock()
			delete(fake.services, "web")
			fake.filtered, fake.denied = test.filtered, test.denied
			fake.mu.Unlock()

			restarted := restart(running.Client, before...)
			for n, d := range []*Datacenter{running, running, restarted, restarted} {
				if entries, err := d.List(t.Context()); err != nil || keeps(entries, before[0]) != test.stays {
					t.Errorf("%s, list %d: got %+v and %v, want kept: %t", name, n, entries, err, test.stays)
				}
			}
		}
	}
}

func TestRestartKeepsLiveCopiesWhileTheWholeCatalogIsHidden(t *testing.T) {
	fake, running := startFake(t, element(`"Port": 1`, ""))
	before, err := running.List(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	fake.mu.Lock()
	clear(fake.services)
	fake.mu.Unlock()

	live, expired, notChosen := before[0], before[0], before[0]
	expired.Instance.ID, expired.Instance.Expired = "expired", true
	notChosen.Instance.Service = "other"
	entries, err := restart(running.Client, live, expired, notChosen).List(t.Context())
	if _, isStale := errors.AsType[*registrar.StaleError](err); !isStale || len(entries) != 1 || !keeps(entries, live) {
		t.Errorf("got %+v and %v, want a stale list that keeps one copy", entries, err)
	}
}
