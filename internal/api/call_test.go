package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/registry"
)

// testNode is a server with a fixed behaviour that counts its requests.
type testNode struct {
	url   string
	asked atomic.Int32
}

func serve(t *testing.T, handle http.HandlerFunc) *testNode {
	t.Helper()
	n := &testNode{}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		n.asked.Add(1)
		handle(w, r)
	}))
	t.Cleanup(server.Close)
	n.url = server.URL
	return n
}

func answering(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set(HeaderIndex, "7")
	fmt.Fprint(w, `{"index": 7}`)
}

// failing returns a handler that answers with a problem.
func failing(code Code, outcome Outcome) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		p := NewProblem(code, "said so")
		p.Outcome = outcome
		w.WriteHeader(p.Status)
		_ = json.NewEncoder(w).Encode(p)
	}
}

// hangingUp closes the connection without an answer.
func hangingUp(w http.ResponseWriter, _ *http.Request) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err == nil {
		_ = conn.Close()
	}
}

// cuttingOff sends an incomplete document.
func cuttingOff(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Length", "100")
	fmt.Fprint(w, `{"index":`)
}

func silent(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

func strange(w http.ResponseWriter, _ *http.Request) {
	http.Error(w, "bad gateway", http.StatusBadGateway)
}

func redirecting(w http.ResponseWriter, r *http.Request) {
	http.Redirect(w, r, "/elsewhere", http.StatusMovedPermanently)
}

// unreachable returns an address where no server listens.
func unreachable(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	return "http://" + listener.Addr().String()
}

func client(t *testing.T, addresses ...string) *Client {
	t.Helper()
	c, err := New(addresses...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func TestWhichErrorsMoveACallToTheNextNode(t *testing.T) {
	for name, c := range map[string]struct {
		first               http.HandlerFunc
		repeatable, command bool // the call continues on the second node
	}{
		"no leader, not applied":     {failing(CodeNoLeader, NotApplied), true, true},
		"no leader, outcome unknown": {failing(CodeNoLeader, OutcomeUnknown), true, false},
		"no leader, nothing said":    {failing(CodeNoLeader, ""), true, false},
		"overloaded":                 {failing(CodeOverloaded, NotApplied), true, true},
		"not ready":                  {failing(CodeNotReady, ""), true, false},
		"not found":                  {failing(CodeServiceNotFound, NotApplied), false, false},
		"invalid":                    {failing(CodeInvalidRequest, NotApplied), false, false},
		"precondition failed":        {failing(CodePreconditionFailed, NotApplied), false, false},
		"internal error":             {failing(CodeInternal, OutcomeUnknown), false, false},
		"a code of the future":       {failing("brand_new", NotApplied), false, false},
		"hangs up":                   {hangingUp, true, false},
		"cuts off":                   {cuttingOff, true, false},
		"silent":                     {silent, true, false},
		"a proxy's error":            {strange, true, false},
		"a redirect":                 {redirecting, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			first, second := serve(t, c.first), serve(t, answering)
			asks := func(what string, call request, want bool) {
				first.asked.Store(0)
				second.asked.Store(0)
				if name == "silent" {
					call.timeout = time.Second // enough for a busy machine
				}
				_, err := Do(t.Context(), client(t, first.url, second.url), Call[DeregisterResponse]{call})
				if went := second.asked.Load() == 1; went != want || (err == nil) != want || first.asked.Load() != 1 {
					t.Errorf(
						"%s: continued: %v (%v), want %v; the first node was asked %d times",
						what,
						went,
						err,
						want,
						first.asked.Load(),
					)
				}
			}
			asks("read", ListServices(Query{}).request, c.repeatable)
			asks("write", Deregister("payments", "p1", 0).request, c.repeatable)
			asks("command", RemoveNode("n2", false).request, c.command)
		})
	}
}

func TestRetriedWriteKeepsItsIdempotencyKey(t *testing.T) {
	keys := make(chan string, 4)
	recorded := func(handle http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			keys <- r.Header.Get("Idempotency-Key")
			handle(w, r)
		}
	}
	c := client(t, serve(t, recorded(hangingUp)).url, serve(t, recorded(answering)).url)
	for range 2 {
		if _, err := Do(t.Context(), c, Deregister("payments", "p1", 0)); err != nil {
			t.Fatal(err)
		}
	}
	one, again, another := <-keys, <-keys, <-keys
	if one == "" || one != again || one == another {
		t.Errorf("the keys are %q, %q and %q", one, again, another)
	}
}

// The last node knows nothing of earlier attempts, unless the replicated state has decided.
func TestUnknownOutcomeLastsUntilTheStateHasDecided(t *testing.T) {
	for name, c := range map[string]struct {
		second http.HandlerFunc
		open   bool
	}{
		"no leader":           {failing(CodeNoLeader, NotApplied), true},
		"disk full":           {failing(CodeDiskFull, NotApplied), true},
		"precondition failed": {failing(CodePreconditionFailed, NotApplied), false},
		"not there":           {failing(CodeInstanceNotFound, NotApplied), false},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := Do(
				t.Context(),
				client(t, serve(t, hangingUp).url, serve(t, c.second).url),
				Deregister("payments", "p1", 0),
			)
			if err == nil || fault.IsUnknown(err) != c.open {
				t.Errorf("%v, unknown: %v, want %v", err, fault.IsUnknown(err), c.open)
			}
		})
	}
}

func TestUnknownOutcomeOfWrites(t *testing.T) {
	for name, c := range map[string]struct {
		node http.HandlerFunc
		want bool
	}{
		"hangs up":        {hangingUp, true},
		"cuts off":        {cuttingOff, true},
		"silent":          {silent, true},
		"a proxy's error": {strange, true},
		"no JSON":         {func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>") }, true},
		"unknown":         {failing(CodeTimeout, OutcomeUnknown), true},
		"not applied":     {failing(CodeTimeout, NotApplied), false},
		"refused":         {failing(CodeInvalidRequest, NotApplied), false},
	} {
		t.Run(name, func(t *testing.T) {
			call := Deregister("payments", "p1", 0)
			call.timeout = 100 * time.Millisecond
			_, err := Do(t.Context(), client(t, serve(t, c.node).url), call)
			if err == nil || fault.IsUnknown(err) != c.want {
				t.Errorf("%v, unknown: %v, want %v", err, fault.IsUnknown(err), c.want)
			}
			read := ListServices(Query{})
			read.timeout = call.timeout
			if _, err := Do(t.Context(), client(t, serve(t, c.node).url), read); c.want && name != "unknown" &&
				fault.IsUnknown(err) {
				t.Errorf("a read's outcome is not unknown: %v", err)
			}
		})
	}
}

func TestUnreachableNodesAreSkipped(t *testing.T) {
	alive := serve(t, answering)
	c := client(t, unreachable(t), "http://no.such.host.invalid:7300", alive.url)
	answer, err := Do(t.Context(), c, Deregister("payments", "p1", 0))
	if err != nil || answer.Body.Index != 7 || answer.Index != 7 {
		t.Errorf("%+v, %v", answer, err)
	}
}

func TestNoNodeReachable(t *testing.T) {
	a, b := unreachable(t), unreachable(t)
	_, err := Do(t.Context(), client(t, a, b), Deregister("payments", "p1", 0))
	e, ok := errors.AsType[*UnreachableError](err)
	if !ok || len(e.Attempts) != 2 || e.Attempts[0].Node != a || e.Attempts[1].Node != b {
		t.Fatalf("%#v", err)
	}
	if want := "no node reachable (" + a + ": connection refused; " + b + ": connection refused)"; err.Error() != want {
		t.Errorf("%q, want %q", err, want)
	}
	if fault.IsUnknown(err) {
		t.Error("nothing was sent, so the outcome is known")
	}
}

func TestProblemIsPreferredToConnectionErrors(t *testing.T) {
	waiting := serve(t, failing(CodeNoLeader, NotApplied))
	broken := serve(t, hangingUp)
	for _, order := range [][]string{
		{unreachable(t), waiting.url},
		{waiting.url, unreachable(t)},
		{broken.url, waiting.url, unreachable(t)},
	} {
		if _, err := Do(t.Context(), client(t, order...), ListServices(Query{})); !errors.Is(err, fault.ErrNoLeader) {
			t.Errorf("%v, want no leader", err)
		}
	}
}

func TestErrorsUnwrapToTheSentinelsOfTheServer(t *testing.T) {
	for code, want := range map[Code]error{
		CodeServiceNotFound:  registry.ErrServiceNotFound,
		CodeInstanceNotFound: registry.ErrInstanceNotFound,
		CodeNoLeader:         fault.ErrNoLeader,
		CodeForbidden:        ErrForbidden,
	} {
		_, err := Do(t.Context(), client(t, serve(t, failing(code, "")).url), Discover("payments", Query{}))
		if !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", code, err, want)
		}
	}
}

// A proxy may send anything with status 200.
func TestUnexpectedResponseBodiesAreRejected(t *testing.T) {
	heartbeats := []Heartbeat{{Service: "payments", ID: "p1"}, {Service: "payments", ID: "p2"}}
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
			"registrations":  fails(t, c, RegisterAll(instance, instance)),
			"deregistration": fails(t, c, Deregister("payments", "p1", 0)),
			"report":         fails(t, c, ReportHealth("payments", "p1", HealthReport{Status: registry.Healthy})),
			"maintenance":    fails(t, c, SetMaintenance("payments", "p1", registry.Maintenance{})),
			"heartbeats":     fails(t, c, SendHeartbeats(time.Second, heartbeats...)),
		} {
			if err == nil || !strings.Contains(err.Error(), "is it a Muster node?") ||
				fault.IsUnknown(err) == (what == "discovery") {
				t.Errorf("%s, answered %q: %v", what, body, err)
			}
		}
	}
}

func fails[T any](t *testing.T, c *Client, call Call[T]) error {
	t.Helper()
	_, err := Do(t.Context(), c, call)
	return err
}

func TestContextDeadlineIsKept(t *testing.T) {
	first, second := serve(t, silent), serve(t, answering)
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	_, err := Do(ctx, client(t, first.url, second.url), ListServices(Query{}))
	if !errors.Is(err, fault.ErrTimeout) || second.asked.Load() != 0 {
		t.Errorf("%v; the second node was asked %d times", err, second.asked.Load())
	}
}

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
	answer, err := Do(t.Context(), c, Register(i))
	if want := `POST /v1/services/a%2Fb/instances application/json {"address":"10.0.0.7","port":80}`; err != nil ||
		!answer.Created ||
		got != want {
		t.Errorf("%v, created %v\n%s\n%s", err, answer.Created, got, want)
	}
	if _, err = Do(t.Context(), c, Discover("a/b", Query{Filter: `id == "x&y"`, Tags: []string{"a", "b"}})); err != nil {
		t.Error(err)
	}
	if want := "GET /v1/services/a%2Fb?filter=id+%3D%3D+%22x%26y%22&tag=a&tag=b"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

// Redirects come from proxies. The client must not send the token or the body to another server.
func TestRedirectsAreNotFollowed(t *testing.T) {
	elsewhere := serve(t, answering)
	for _, status := range []int{301, 302, 303, 307, 308} {
		t.Run(fmt.Sprint(status), func(t *testing.T) {
			proxy := serve(t, func(w http.ResponseWriter, r *http.Request) {
				http.Redirect(w, r, elsewhere.url+r.URL.Path, status)
			})
			node := serve(t, answering)
			alone, err := NewWith(Options{Addresses: []string{proxy.url}, Token: "secret"})
			if err != nil {
				t.Fatal(err)
			}
			defer alone.Close()
			instance := registry.Instance{Service: "payments", ID: "p1", Address: "10.0.0.7", Port: 8080}
			errs := map[string]error{}
			_, errs["read"] = Do(t.Context(), alone, ListServices(Query{}))
			_, errs["write"] = Do(t.Context(), alone, Register(instance))
			_, errs["heartbeat"] = Do(
				t.Context(),
				alone,
				SendHeartbeats(localTimeout, Heartbeat{Service: "payments", ID: "p1"}),
			)
			errs["confirmation"] = Acknowledge(t.Context(), alone, proxy.url, "w1", 7)
			for what, err := range errs {
				if err == nil || !strings.Contains(err.Error(), fmt.Sprint(status)) ||
					!strings.Contains(err.Error(), "is it one?") {
					t.Errorf("%s: %v", what, err)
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
		t.Errorf("%d redirects were followed", n)
	}
}

func TestRetryUntilANodeAnswers(t *testing.T) {
	var asked int
	var keys []string
	node := serve(t, func(w http.ResponseWriter, r *http.Request) {
		keys = append(keys, r.Header.Get(HeaderIdempotencyKey))
		if asked++; asked < 4 {
			failing(CodeNoLeader, NotApplied)(w, r)
			return
		}
		answering(w, r)
	})
	if _, err := Retry(t.Context(), client(t, node.url), Deregister("payments", "p1", 0)); err != nil || asked != 4 {
		t.Errorf("%v after %d tries", err, asked)
	}
	for _, key := range keys {
		if key == "" || key != keys[0] {
			t.Errorf("the tries have the keys %q", keys)
		}
	}
	asked = 0
	if _, err := Retry(t.Context(), client(t, node.url), RemoveNode("n2", false)); err != nil || asked != 4 {
		t.Errorf("command that was not applied: %v after %d attempts", err, asked)
	}
}

func TestRetryStopsIfUselessOrUnsafe(t *testing.T) {
	for name, handle := range map[string]http.HandlerFunc{"invalid": failing(CodeInvalidRequest, NotApplied), "hangs up": hangingUp} {
		node := serve(t, handle)
		_, err := Retry(t.Context(), client(t, node.url), RemoveNode("n2", false))
		if err == nil || node.asked.Load() != 1 {
			t.Errorf("%s: %v after %d tries", name, err, node.asked.Load())
		}
	}
}

// Only reads have a minimum index, so this answer to a write is an error of the node.
func TestRetriedWriteDoesNotBecomeLinearizable(t *testing.T) {
	var query string
	node := serve(t, func(w http.ResponseWriter, r *http.Request) {
		query = r.URL.RawQuery
		failing(CodeIndexNotReached, NotApplied)(w, r)
	})
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err := Retry(ctx, client(t, node.url), Deregister("payments", "p1", 0))
	if ErrorCode(err) != CodeIndexNotReached || query != "" || node.asked.Load() < 2 {
		t.Errorf("%v after %d tries, the last with %q", err, node.asked.Load(), query)
	}
}

func TestRetryStopsAtTheDeadline(t *testing.T) {
	node := serve(t, failing(CodeNotReady, ""))
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	began := time.Now()
	_, err := Retry(ctx, client(t, node.url), ListServices(Query{}))
	if ErrorCode(err) != CodeNotReady || time.Since(began) > time.Second || node.asked.Load() < 2 {
		t.Errorf("%v after %s and %d tries", err, time.Since(began), node.asked.Load())
	}
}
