package apiclient

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registry"
)

func TestRequestsOfCalls(t *testing.T) {
	var got string
	node := serve(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		got = strings.TrimSpace(fmt.Sprintf("%s %s %s %s", r.Method, r.RequestURI, r.Header.Get("Content-Type"), body))
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, `{"service": "a/b", "id": "10.0.0.7:80"}`)
	})
	c := client(t, node.url)
	i := registry.Instance{Service: "a/b", Address: "10.0.0.7", Port: 80}
	result, err := Do(t.Context(), c, Register(i))
	if want := `POST /v1/services/a%2Fb/instances application/json {"address":"10.0.0.7","port":80}`; err != nil ||
		!result.Created ||
		got != want {
		t.Errorf("%v, created %v\n%s\n%s", err, result.Created, got, want)
	}
	if _, err = Do(t.Context(), c,
		Discover("a/b", Query{Filter: `id == "x&y"`, Tags: []string{"a", "b"}})); err != nil {
		t.Error(err)
	}
	if want := "GET /v1/services/a%2Fb?filter=id+%3D%3D+%22x%26y%22&tag=a&tag=b"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

func TestErrorsUnwrapToTheSentinelsOfTheServer(t *testing.T) {
	for code, want := range map[api.Code]error{
		api.CodeServiceNotFound:  registry.ErrServiceNotFound,
		api.CodeInstanceNotFound: registry.ErrInstanceNotFound,
		api.CodeNoLeader:         fault.ErrNoLeader,
		api.CodeForbidden:        api.ErrForbidden,
	} {
		_, err := Do(t.Context(), client(t, serve(t, failing(code, "")).url), Discover("payments", Query{}))
		if !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", code, err, want)
		}
	}
}

// A proxy may send anything with status 200.
func TestUnexpectedResponseBodiesAreRejected(t *testing.T) {
	heartbeats := []api.Heartbeat{{Service: "payments", ID: "p1"}, {Service: "payments", ID: "p2"}}
	instance := registry.Instance{Service: "payments", ID: "p1", Address: "10.0.0.7", Port: 80}
	for _, body := range []string{
		"", "{}", "null", `[]`, `{"status": "ok"}`,
		`{"type": "about:blank", "title": "No leader", "status": 503, "code": "no_leader"}`,
		`{"service": "payments", "instances": [null]}`, `{"service": "orders", "id": "p1", "instances": []}`,
		`{"renewed": 1}`, `{"results": [{}]}`,
	} {
		node := serve(t, func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, body) })
		c := client(t, node.url)
		for what, err := range map[string]error{
			"discovery":      fails(t, c, Discover("payments", Query{})),
			"registration":   fails(t, c, Register(instance)),
			"batch":          fails(t, c, BatchOwn([]api.BatchOperation{{Register: &instance}, {Register: &instance}})),
			"deregistration": fails(t, c, Deregister("payments", "p1", 0)),
			"report":         fails(t, c, ReportHealth("payments", "p1", api.HealthReport{Status: registry.Healthy})),
			"maintenance":    fails(t, c, SetMaintenance("payments", "p1", registry.Maintenance{})),
			"heartbeats":     fails(t, c, SendHeartbeats(time.Second, heartbeats...)),
		} {
			if err == nil || !strings.Contains(err.Error(), "is it a Muster node?") ||
				fault.IsUnknown(err) == (what == "discovery") {
				t.Errorf("%s, with the response %q: %v, want an error that asks whether this is a Muster node",
					what, body, err)
			}
		}
	}
}

func fails[T any](t *testing.T, c *Client, call Call[T]) error {
	t.Helper()
	_, err := Do(t.Context(), c, call)
	return err
}

// Redirects come from proxies. The client must not send the token or the body to another server.
func TestRedirectsAreNotFollowed(t *testing.T) {
	elsewhere := serve(t, respondOK)
	for _, status := range []int{301, 302, 303, 307, 308} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			proxy := serve(t, func(w http.ResponseWriter, r *http.Request) {
				http.Redirect(w, r, elsewhere.url+r.URL.Path, status)
			})
			node := serve(t, respondOK)
			alone := clientWith(t, Options{Addresses: []string{proxy.url}, Credentials: Credentials{Token: "secret"}})
			instance := registry.Instance{Service: "payments", ID: "p1", Address: "10.0.0.7", Port: 8080}
			errs := map[string]error{}
			_, errs["read"] = Do(t.Context(), alone, ListServices(Query{}))
			_, errs["write"] = Do(t.Context(), alone, Register(instance))
			_, errs["heartbeat"] = Do(
				t.Context(),
				alone,
				SendHeartbeats(localTimeout, api.Heartbeat{Service: "payments", ID: "p1"}),
			)
			errs["confirmation"] = Acknowledge(t.Context(), alone, proxy.url, "w1", 7)
			for what, err := range errs {
				if err == nil || !strings.Contains(err.Error(), fmt.Sprint(status)) ||
					!strings.Contains(err.Error(), "is it a Muster node?") {
					t.Errorf("%s: %v, want an error that asks whether this is a Muster node", what, err)
				}
			}
			if !fault.IsUnknown(errs["write"]) {
				t.Errorf("the outcome must be unknown: %v", errs["write"])
			}
			for _, err := range Watch(t.Context(), alone, WatchRequest{Services: []string{"payments"}}, nil) {
				if err == nil {
					t.Error("the watch started")
				}
				break
			}
			both := client(t, proxy.url, node.url)
			if _, err := Do(t.Context(), both, Deregister("payments", "p1", 0)); err != nil || node.asked.Load() == 0 {
				t.Errorf("the next node is not asked: %v", err)
			}
		})
	}
	if n := elsewhere.asked.Load(); n > 0 {
		t.Errorf("%d redirects were followed, want 0", n)
	}
}
