package apiclient

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/concurrent"
)

func TestHeartbeatsMoveToTheNextNodeAfterAnyFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		unresponsive := serve(t, func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body) // otherwise the server does not notice that the client has gone
			<-r.Context().Done()
		})
		broken := serve(t, hangingUp)
		leaderless := serve(t, failing(api.CodeNoLeader, api.NotApplied))
		good := serve(t, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != api.PathHeartbeats || r.Header.Get(api.HeaderIdempotencyKey) != "" {
				t.Errorf("request for %s with the key %q", r.URL.Path, r.Header.Get(api.HeaderIdempotencyKey))
			}
			_, _ = io.WriteString(w, `{"renewed": 1}`)
		})
		c := client(t, unresponsive.url, broken.url, leaderless.url, good.url)
		began := time.Now()
		if _, err := Do(t.Context(),
			c, SendHeartbeats(200*time.Millisecond, api.Heartbeat{Service: "payments", ID: "p1"})); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(began); took > 5*time.Second {
			t.Errorf("it took %s, and the unresponsive node had 200 ms, want at most %v", took, 5*time.Second)
		}
		if good.asked.Load() != 1 {
			t.Errorf("the last node was asked %d times", good.asked.Load())
		}
	})
}

func TestWhichErrorsMoveACallToTheNextNode(t *testing.T) {
	for name, c := range map[string]struct {
		first              http.HandlerFunc
		retryable, command bool // the call continues on the second node
	}{
		"no leader, not applied":     {failing(api.CodeNoLeader, api.NotApplied), true, true},
		"no leader, outcome unknown": {failing(api.CodeNoLeader, api.OutcomeUnknown), true, false},
		"no leader, nothing said":    {failing(api.CodeNoLeader, ""), true, false},
		"overloaded":                 {failing(api.CodeOverloaded, api.NotApplied), true, true},
		"not ready":                  {failing(api.CodeNotReady, ""), true, false},
		"not found":                  {failing(api.CodeServiceNotFound, api.NotApplied), false, false},
		"invalid":                    {failing(api.CodeInvalidRequest, api.NotApplied), false, false},
		"precondition failed":        {failing(api.CodePreconditionFailed, api.NotApplied), false, false},
		"internal error":             {failing(api.CodeInternal, api.OutcomeUnknown), false, false},
		"a code of the future":       {failing("brand_new", api.NotApplied), false, false},
		"hangs up":                   {hangingUp, true, false},
		"cuts off":                   {cuttingOff, true, false},
		"unresponsive":               {unresponsive, true, false},
		"a proxy's error":            {strange, true, false},
		"a redirect":                 {redirecting, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				first, second := serve(t, c.first), serve(t, respondOK)
				asks := func(what string, call request, want bool) {
					first.asked.Store(0)
					second.asked.Store(0)
					_, err := Do(t.Context(), client(t, first.url, second.url), Call[api.DeregisterResponse]{call})
					if went := second.asked.Load() == 1; went != want || (err == nil) != want ||
						first.asked.Load() != 1 {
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
				asks("read", ListServices(Query{}).request, c.retryable)
				asks("write", Deregister("payments", "p1", 0).request, c.retryable)
				asks("command", RemoveNode("n2", false).request, c.command)
			})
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
	c := client(t, serve(t, recorded(hangingUp)).url, serve(t, recorded(respondOK)).url)
	for range 2 {
		if _, err := Do(t.Context(), c, Deregister("payments", "p1", 0)); err != nil {
			t.Fatal(err)
		}
	}
	one, again, another := <-keys, <-keys, <-keys
	if one == "" || one != again || one == another {
		t.Errorf("the keys are %q, %q and %q, want only the first two to be equal", one, again, another)
	}
}

// The last node knows nothing of earlier tries, unless the replicated state has decided.
func TestUnknownOutcomeLastsUntilTheStateHasDecided(t *testing.T) {
	for name, c := range map[string]struct {
		second  http.HandlerFunc
		unknown bool
	}{
		"no leader":           {failing(api.CodeNoLeader, api.NotApplied), true},
		"disk full":           {failing(api.CodeDiskFull, api.NotApplied), true},
		"precondition failed": {failing(api.CodePreconditionFailed, api.NotApplied), false},
		"not there":           {failing(api.CodeInstanceNotFound, api.NotApplied), false},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := Do(
				t.Context(),
				client(t, serve(t, hangingUp).url, serve(t, c.second).url),
				Deregister("payments", "p1", 0),
			)
			if err == nil || fault.IsUnknown(err) != c.unknown {
				t.Errorf("%v, unknown: %v, want %v", err, fault.IsUnknown(err), c.unknown)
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
		"unresponsive":    {unresponsive, true},
		"a proxy's error": {strange, true},
		"no JSON":         {func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "<html>") }, true},
		"unknown":         {failing(api.CodeTimeout, api.OutcomeUnknown), true},
		"not applied":     {failing(api.CodeTimeout, api.NotApplied), false},
		"refused":         {failing(api.CodeInvalidRequest, api.NotApplied), false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				call := Deregister("payments", "p1", 0)
				call.request.timeout = 100 * time.Millisecond
				_, err := Do(t.Context(), client(t, serve(t, c.node).url), call)
				if err == nil || fault.IsUnknown(err) != c.want {
					t.Errorf("%v, unknown: %v, want %v", err, fault.IsUnknown(err), c.want)
				}
				read := ListServices(Query{})
				read.request.timeout = call.request.timeout
				if _, err := Do(t.Context(), client(t, serve(t, c.node).url), read); c.want && name != "unknown" &&
					fault.IsUnknown(err) {
					t.Errorf("a read's outcome is not unknown: %v", err)
				}
			})
		})
	}
}

func TestUnreachableNodesAreSkipped(t *testing.T) {
	alive := serve(t, respondOK)
	c := client(t, unreachable(t), unreachable(t), alive.url)
	result, err := Do(t.Context(), c, Deregister("payments", "p1", 0))
	if err != nil || result.Body.Index != 7 || result.Index != 7 {
		t.Errorf("got %+v, %v, want index 7", result, err)
	}
}

func TestNoNodeReachable(t *testing.T) {
	a, b := unreachable(t), unreachable(t)
	_, err := Do(t.Context(), client(t, a, b), Deregister("payments", "p1", 0))
	e, ok := errors.AsType[*UnreachableError](err)
	if !ok || len(e.Tries) != 2 || e.Tries[0].Node != a || e.Tries[1].Node != b {
		t.Fatalf("got %#v, want an UnreachableError with both nodes", err)
	}
	if want := "no node reachable (" + a + ", " + b + ": connection refused)"; err.Error() != want {
		t.Errorf("%q, want %q", err, want)
	}
	if fault.IsUnknown(err) {
		t.Error("nothing was sent, so the outcome is known")
	}
}

func TestProblemIsPreferredToConnectionErrors(t *testing.T) {
	waiting := serve(t, failing(api.CodeNoLeader, api.NotApplied))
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

func TestContextDeadlineIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := serve(t, unresponsive), serve(t, unresponsive)
		const timeout = 50 * time.Millisecond
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		start := time.Now()
		_, err := Do(ctx, client(t, first.url, second.url), ListServices(Query{}))
		if !errors.Is(err, fault.ErrTimeout) || time.Since(start) != timeout {
			t.Errorf("got %v after %s, want a timeout after %s", err, time.Since(start), timeout)
		}
	})
}

func TestRetryUntilANodeResponds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var asked int
		var keys []string
		node := serve(t, func(w http.ResponseWriter, r *http.Request) {
			keys = append(keys, r.Header.Get(api.HeaderIdempotencyKey))
			if asked++; asked < 4 {
				failing(api.CodeNoLeader, api.NotApplied)(w, r)
				return
			}
			respondOK(w, r)
		})
		if _, err := Retry(t.Context(), client(t, node.url), Deregister("payments", "p1", 0)); err != nil ||
			asked != 4 {
			t.Errorf("%v after %d tries, want success after 4", err, asked)
		}
		for _, key := range keys {
			if key == "" || key != keys[0] {
				t.Errorf("the tries have the keys %q", keys)
			}
		}
		asked = 0
		if _, err := Retry(t.Context(), client(t, node.url), RemoveNode("n2", false)); err != nil || asked != 4 {
			t.Errorf("command that was not applied: %v after %d tries", err, asked)
		}
	})
}

func TestRetryStopsIfUselessOrUnsafe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, handle := range map[string]http.HandlerFunc{
			"invalid": failing(api.CodeInvalidRequest, api.NotApplied), "hangs up": hangingUp,
		} {
			node := serve(t, handle)
			_, err := Retry(t.Context(), client(t, node.url), RemoveNode("n2", false))
			if err == nil || node.asked.Load() != 1 {
				t.Errorf("%s: %v after %d tries, want an error after 1", name, err, node.asked.Load())
			}
		}
	})
}

// Only reads have a minimum index, so this response to a write is an error of the node.
func TestRetriedWriteDoesNotBecomeLinearizable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var query string
		node := serve(t, func(w http.ResponseWriter, r *http.Request) {
			query = r.URL.RawQuery
			failing(api.CodeIndexNotReached, api.NotApplied)(w, r)
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := Retry(ctx, client(t, node.url), Deregister("payments", "p1", 0))
		if api.ErrorCode(err) != api.CodeIndexNotReached || query != "" || node.asked.Load() < 2 {
			t.Errorf(
				"%v after %d tries, the last with %q, want index_not_reached after several tries without parameters",
				err, node.asked.Load(), query)
		}
	})
}

func TestRetryStopsAtTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := serve(t, failing(api.CodeNotReady, ""))
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		began := time.Now()
		_, err := Retry(ctx, client(t, node.url), ListServices(Query{}))
		if api.ErrorCode(err) != api.CodeNotReady || time.Since(began) > time.Second || node.asked.Load() < 2 {
			t.Errorf("%v after %s and %d tries, want not_ready within 1 s and several tries", err, time.Since(began),
				node.asked.Load())
		}
	})
}

// A node waits for an election before it responds. The last tries have less time than that.
func TestRetryReportsTheProblemInsteadOfTheLastTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := serve(t, func(w http.ResponseWriter, r *http.Request) {
			concurrent.Sleep(r.Context(), 2*time.Second)
			failing(api.CodeNoLeader, "")(w, r)
		})
		if _, err := Retry(t.Context(), client(t, node.url), ListServices(Query{Linearizable: true})); !errors.Is(err,
			fault.ErrNoLeader) {
			t.Errorf("got %v, want %v", err, fault.ErrNoLeader)
		}
	})
}

func TestHedgedWriteLeavesAnUnresponsiveNodeBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := serve(t, unresponsive), serve(t, respondOK)
		c, began := clientWith(t, Options{Addresses: []string{first.url, second.url}}), time.Now()
		for range 3 {
			do(t, c, Deregister("payments", "p1", 0))
		}
		if took := time.Since(began); took != leaderHedgeDelay || first.asked.Load() != 1 {
			t.Errorf("three writes took %s and asked the unresponsive node %d times, want 1s and once", took,
				first.asked.Load())
		}
	})
}

func TestWriteIsHedgedSoonerAfterAQuickResponse(t *testing.T) {
	for latency, want := range map[time.Duration]time.Duration{0: failoverHedgeDelay, quickLatency: leaderHedgeDelay} {
		synctest.Test(t, func(t *testing.T) {
			first, second := serve(t, unresponsive), serve(t, respondOK)
			c := clientWith(t, Options{Addresses: []string{first.url, second.url}})
			c.latencies.responded(heartbeat, latency, false)

			began := time.Now()
			do(t, c, Deregister("payments", "p1", 0))
			if took := time.Since(began); took != want {
				t.Errorf("after a response in %s, the write took %s, want %s", latency, took, want)
			}
		})
	}
}

func TestDrainIsNotHedgedWhileTheNodeMayWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := serve(t, unresponsive), serve(t, respondOK)
		c := clientWith(t, Options{Addresses: []string{first.url, second.url}})
		c.latencies.responded(heartbeat, 0, false)

		const drain = time.Second
		began := time.Now()
		do(t, c, Deregister("payments", "p1", drain))
		if took := time.Since(began); took < drain {
			t.Errorf("the second node was asked after %s, want at least %s", took, drain)
		}
	})
}

func TestWritesWithoutKeyAreNotHedged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, second := serve(t, unresponsive), serve(t, respondOK)
		c := clientWith(t, Options{Addresses: []string{first.url, second.url}})
		if _, err := Do(t.Context(), c, RemoveNode("n2", false)); !fault.IsUnknown(err) ||
			first.asked.Load()+second.asked.Load() != 1 {
			t.Errorf("got %v, want an unknown outcome after one request", err)
		}
	})
}

// The unresponsive node may still apply the write.
func TestRefusalOfANodeDoesNotDecideAHedgedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		addresses := []string{serve(t, unresponsive).url, serve(t, failing(api.CodeUnauthorized, api.NotApplied)).url}
		_, err := Do(t.Context(), clientWith(t, Options{Addresses: addresses}),
			Deregister("payments", "p1", 0))
		if api.ErrorCode(err) != api.CodeUnauthorized || !fault.IsUnknown(err) {
			t.Errorf("got %v, want unauthorized with an unknown outcome", err)
		}
	})
}

func TestOneNodeIsAskedAgainAfterHalfOfTheTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recovering := func(first http.HandlerFunc) string {
			var n *testNode
			n = serve(t, func(w http.ResponseWriter, r *http.Request) {
				if n.asked.Load() == 1 {
					first(w, r)
					return
				}
				respondOK(w, r)
			})
			return n.url
		}
		for name, addresses := range map[string][]string{
			"a load balancer": {recovering(unresponsive)},
			"an election": {
				serve(t, unresponsive).url, recovering(failing(api.CodeNoLeader, api.NotApplied)), unreachable(t),
			},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			if _, err := Do(ctx, clientWith(t, Options{Addresses: addresses}),
				Deregister("payments", "p1", 0)); err != nil {
				t.Errorf("%s: %v, want success", name, err)
			}
			cancel()
		}
	})
}
