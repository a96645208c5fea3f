package consul_test

import (
	"fmt"
	"net/http/httptest"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/fsm"
)

// sharedLists are the lists of both APIs that callers share. Each shows the services of [client.addService].
var sharedLists = []string{
	"catalog/services?", "catalog/services?filter=ServicePort==80", "catalog/nodes?", "catalog/node/10.0.0.1?",
	"catalog/node-services/10.0.0.1?", "health/node/10.0.0.1?", "health/state/any?",
	"services?", "services?zone=z", "transitions?", "policies?", "prometheus/targets?",
}

// addService creates a service with a policy, an instance on the caller's host, and an instance on a host of its own.
func (c client) addService(name string) {
	c.Helper()
	c.register(fmt.Sprintf(`{"Name": %q, "Port": 80, "Check": {"TTL": "1h"}}`, name))
	c.want(201, "", "PUT", "services/"+name+"/instances/a", `{"address": "`+name+`.test", "port": 80, "zone": "z"}`)
	c.put("policies/"+name, `{"timeout": "5s"}`)
}

// keepEncodings turns off the garbage collector, which drops a shared response as soon as no request has it.
func keepEncodings(t *testing.T) {
	percent := debug.SetGCPercent(-1)
	t.Cleanup(func() { debug.SetGCPercent(percent) })
}

// bufferRecorder records which buffer a response was written from.
type bufferRecorder struct {
	*httptest.ResponseRecorder
	buffer *byte
}

func (w *bufferRecorder) Write(b []byte) (int, error) {
	w.buffer = &b[0]
	return w.ResponseRecorder.Write(b)
}

func TestListIsBuiltOnceForEachChange(t *testing.T) {
	keepEncodings(t)
	withCluster(t, func(c cluster) {
		admin := c.from("10.0.0.1").withToken(auth.Permissions{Operator: true}).forBothAPIs()
		admin.addService("web")
		var readers []client
		for n := range 5 {
			permissions := auth.Permissions{Read: auth.Patterns{"*"}, Write: auth.Patterns{fmt.Sprint("app", n)}}
			readers = append(readers, c.from(fmt.Sprint("10.0.1.", n)).withToken(permissions).forBothAPIs())
		}

		for round, path := range sharedLists {
			blocks := path != "policies?" && path != "prometheus/targets?"
			index := c.members[0].Machine.Applied()
			responses := make(chan *bufferRecorder, len(readers))
			for n, reader := range readers {
				target := path
				if blocks {
					target += fmt.Sprintf("&index=%d&wait=%dm", index, n+1)
				}
				go func() {
					w := &bufferRecorder{ResponseRecorder: httptest.NewRecorder()}
					reader.serve(w, "GET", target, "")
					responses <- w
				}()
			}
			if synctest.Wait(); blocks && len(responses) > 0 {
				c.Fatalf("%s has responded before the change", path)
			}
			admin.register(fmt.Sprintf(`{"Name": "web", "ID": "web%d"}`, round))

			buffers := map[*byte]bool{}
			for range readers {
				w := <-responses
				if buffers[w.buffer] = true; w.Code != 200 {
					c.Fatalf("%s: got %d %s, want 200", path, w.Code, w.Body)
				}
			}
			if len(buffers) != 1 {
				c.Errorf("%s was built %d times for %d queries, want once", path, len(buffers), len(readers))
			}
		}
	}, secure())
}

func TestTenantsDoNotShareLists(t *testing.T) {
	keepEncodings(t)
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		with := func(p auth.Permissions) client { return a.withToken(p).forBothAPIs() }
		admin := with(auth.Permissions{Operator: true})
		services := []string{"alpha", "bravo"}
		for _, name := range services {
			admin.addService(name)
		}
		callers := []struct {
			client
			reads string
		}{
			{admin, "alpha bravo"},
			{with(auth.Permissions{Read: auth.Patterns{"alpha"}}), "alpha"},
			{with(auth.Permissions{Read: auth.Patterns{"bravo"}}), "bravo"},
			{with(auth.Permissions{Write: auth.Patterns{"b*"}}), "bravo"},
			{with(auth.Permissions{Read: auth.Patterns{"alpha"}, Write: auth.Patterns{"bravo"}}), "alpha bravo"},
			{with(auth.Permissions{Metrics: true}), ""},
			{a, ""},
		}

		for first := range callers {
			with(auth.Permissions{Metrics: true}) // Any write creates a state without shared responses.
			for _, caller := range slices.Concat(callers[first:], callers[:first]) {
				for _, path := range sharedLists {
					w := caller.send("GET", path, "")
					shown := slices.DeleteFunc(slices.Clone(services), func(name string) bool {
						return !mentions(w.Body.String(), name)
					})
					if got := strings.Join(shown, " "); got != caller.reads {
						c.Fatalf("%s shows %q to a caller that may read %q: %s", path, got, caller.reads, w.Body)
					}
				}
			}
			a.want(401, "", "GET", "transitions", "") // A token without services has got an empty list.
		}
	}, secure())
}

func TestRevokedTokenGetsNoSharedList(t *testing.T) {
	withCluster(t, func(c cluster) {
		permissions := auth.Permissions{Write: auth.Patterns{"web"}}
		kept, revoked := c.from("10.0.0.1").withToken(permissions), c.from("10.0.0.2").withToken(permissions)
		keptQuery, revokedQuery := kept.block("catalog/services?"), revoked.block("catalog/services?")
		hash := auth.Secret(revoked.headers["X-Consul-Token"]).Hash()
		c.propose(fsm.RevokeToken(hash.ID()))
		kept.register(`{"Name": "web"}`)
		keptQuery.wantWoken("web")
		if w := <-revokedQuery.response; w.Code != 403 {
			c.Errorf("got %d %s, want 403", w.Code, w.Body)
		}
	}, secure())
}

func TestDifferentQueriesDoNotShareLists(t *testing.T) {
	keepEncodings(t)
	withCluster(t, func(c cluster) {
		a := c.from("10.0.0.1")
		a.addService("web")
		seen := map[string]string{}
		for _, path := range []string{
			"catalog/services", "catalog/services?filter=ServicePort==80", "catalog/services?node-meta=a:b",
			"catalog/node/10.0.0.1", "catalog/node/web.test", "catalog/node-services/10.0.0.1",
			"health/state/any", "health/state/critical",
			"services", "services?zone=z", "policies", "transitions", "transitions?limit=1",
		} {
			body := a.want(200, "", "GET", path, "").Body.String()
			if other, ok := seen[body]; ok {
				c.Errorf("%s has got the response to %s: %s", path, other, body)
			}
			seen[body] = path
		}

		a.wantValues("transitions?since=1m&limit=1", "transitions.service", "web")
		sleep(2 * time.Minute)
		a.wantValues("transitions?since=1m&limit=1", "transitions.service", "")
	})
}
