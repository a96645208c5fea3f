package api

import (
	"context"
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/pause"
)

func TestRetryUntilANodeAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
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
			t.Errorf("%v after %d tries, want success after 4", err, asked)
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
	})
}

func TestRetryStopsIfUselessOrUnsafe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, handle := range map[string]http.HandlerFunc{"invalid": failing(CodeInvalidRequest, NotApplied), "hangs up": hangingUp} {
			node := serve(t, handle)
			_, err := Retry(t.Context(), client(t, node.url), RemoveNode("n2", false))
			if err == nil || node.asked.Load() != 1 {
				t.Errorf("%s: %v after %d tries, want an error after 1", name, err, node.asked.Load())
			}
		}
	})
}

// Only reads have a minimum index, so this answer to a write is an error of the node.
func TestRetriedWriteDoesNotBecomeLinearizable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var query string
		node := serve(t, func(w http.ResponseWriter, r *http.Request) {
			query = r.URL.RawQuery
			failing(CodeIndexNotReached, NotApplied)(w, r)
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := Retry(ctx, client(t, node.url), Deregister("payments", "p1", 0))
		if ErrorCode(err) != CodeIndexNotReached || query != "" || node.asked.Load() < 2 {
			t.Errorf("%v after %d tries, the last with %q, want index_not_reached after several tries without parameters",
				err, node.asked.Load(), query)
		}
	})
}

func TestRetryStopsAtTheDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := serve(t, failing(CodeNotReady, ""))
		ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
		defer cancel()
		began := time.Now()
		_, err := Retry(ctx, client(t, node.url), ListServices(Query{}))
		if ErrorCode(err) != CodeNotReady || time.Since(began) > time.Second || node.asked.Load() < 2 {
			t.Errorf("%v after %s and %d tries, want not_ready within 1 s and several tries", err, time.Since(began), node.asked.Load())
		}
	})
}

// A node waits for an election before it answers. The last rounds have less time than that.
func TestRetryReportsTheProblemInsteadOfTheLastTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := serve(t, func(w http.ResponseWriter, r *http.Request) {
			pause.For(r.Context(), 2*time.Second)
			failing(CodeNoLeader, "")(w, r)
		})
		if _, err := Retry(t.Context(), client(t, node.url), ListServices(Query{Linearizable: true})); !errors.Is(err, fault.ErrNoLeader) {
			t.Errorf("got %v, want %v", err, fault.ErrNoLeader)
		}
	})
}
