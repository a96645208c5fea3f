package drain

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registry"
)

// oldWatchers returns the watchers of a node that started long ago.
func oldWatchers() *Watchers { return NewWatchers(time.Now().Add(-Retention)) }

func add(t *testing.T, ws *Watchers, name string, services ...string) *Watch {
	t.Helper()
	w, err := ws.Add("", name, services...)
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func acknowledge(t *testing.T, w *Watch, index uint64) {
	t.Helper()
	w.Sent(max(w.sent, index))
	if err := w.watchers.Acknowledge("", w.ID(), index); err != nil {
		t.Fatal(err)
	}
}

// wantProgress checks the progress of the service payments without waiting.
func wantProgress(t *testing.T, ws *Watchers, index uint64, want watchProgress, names ...string) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if diff := cmp.Diff(want, ws.progress(ctx, []string{"payments"}, index, names)); diff != "" {
		t.Errorf("(-want +got)\n%s", diff)
	}
}

// startProgress waits for the progress of payments in the background. The returned function waits for the result.
func startProgress(ctx context.Context, ws *Watchers, index uint64) func() (watchProgress, time.Duration) {
	start := time.Now()
	var p watchProgress
	var took time.Duration
	var running sync.WaitGroup
	running.Go(func() {
		p = ws.progress(ctx, []string{"payments"}, index, nil)
		took = time.Since(start)
	})
	synctest.Wait()
	return func() (watchProgress, time.Duration) {
		running.Wait()
		return p, took
	}
}

func notified(w *Watch) bool {
	select {
	case <-w.Notify():
		return true
	default:
		return false
	}
}

func TestProgress(t *testing.T) {
	ws := oldWatchers()
	a, b := add(t, ws, "a", "payments"), add(t, ws, "b", "payments", "orders", "payments")
	all := add(t, ws, "all")
	add(t, ws, "c", "orders")
	acknowledge(t, all, 7)
	wantProgress(t, ws, 7, watchProgress{Acknowledged: 1, Pending: []string{"a", "b"}})
	acknowledge(t, a, 6)
	acknowledge(t, b, 9)
	wantProgress(t, ws, 7, watchProgress{Acknowledged: 2, Pending: []string{"a"}})
	acknowledge(t, a, 7)
	acknowledge(t, a, 3) // late
	wantProgress(t, ws, 7, watchProgress{Acknowledged: 3})
	all.Close(func() {})
	wantProgress(t, ws, 8, watchProgress{Acknowledged: 1, Pending: []string{"a"}, Lost: []string{"all"}})
}

func TestLostWatchIsForgottenAfterRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ws := oldWatchers()
		w := add(t, ws, "a", "payments")
		acknowledge(t, w, 6)
		w.Close(func() {})
		w.Close(func() {})
		time.Sleep(Retention - time.Millisecond)
		wantProgress(t, ws, 7, watchProgress{Lost: []string{"a"}})
		wantProgress(t, ws, 6, watchProgress{Acknowledged: 1})
		time.Sleep(time.Millisecond)
		wantProgress(t, ws, 7, watchProgress{})
		add(t, ws, "b", "orders")
		if len(ws.services) != 1 || len(ws.watches) != 1 {
			t.Errorf("%d services and %d watches, want one of each", len(ws.services), len(ws.watches))
		}
	})
}

func TestLostWatchWithTheNameOfAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ws := oldWatchers()
		add(t, ws, "a", "payments").Close(func() {})
		resumed := add(t, ws, "a", "payments")
		wantProgress(t, ws, 7, watchProgress{Pending: []string{"a"}, Lost: []string{"a"}})
		acknowledge(t, resumed, 7)
		wantProgress(t, ws, 7, watchProgress{Acknowledged: 1})
		second := add(t, ws, "a", "payments")
		acknowledge(t, second, 7)
		wantProgress(t, ws, 7, watchProgress{Acknowledged: 2})
		second.Close(func() {})
		resumed.Close(func() {})
		time.Sleep(Retention / 2)
		add(t, ws, "a", "payments").Close(func() {}) // has acknowledged nothing
		wantProgress(t, ws, 7, watchProgress{Acknowledged: 1})
		time.Sleep(Retention / 2)
		wantProgress(t, ws, 8, watchProgress{Lost: []string{"a"}})
		time.Sleep(Retention / 2)
		wantProgress(t, ws, 8, watchProgress{})
	})
}

func TestFoundNames(t *testing.T) {
	ws := oldWatchers()
	acknowledge(t, add(t, ws, "open", "payments"), 7)
	lost := add(t, ws, "lost", "payments")
	acknowledge(t, lost, 7)
	lost.Close(func() {})
	acknowledge(t, add(t, ws, "other service", "orders"), 7)
	add(t, ws, "pending", "payments")
	wantProgress(t, ws, 7,
		watchProgress{Acknowledged: 2, Pending: []string{"pending"}, Found: []string{"open", "lost"}},
		"open", "lost", "other service", "pending", "unknown")
}

func TestNodeThatJustStarted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ws := NewWatchers(time.Now())
		time.Sleep(Retention - time.Millisecond)
		wantProgress(t, ws, 7, watchProgress{JustStarted: true})
		time.Sleep(time.Millisecond)
		wantProgress(t, ws, 7, watchProgress{})
	})
}

func TestInvalidAcknowledgements(t *testing.T) {
	ws := oldWatchers()
	w := add(t, ws, "a", "payments")
	if err := ws.Acknowledge("", w.ID(), 1); !errors.Is(err, fault.ErrConflict) {
		t.Errorf("nothing was sent: %v; want a conflict", err)
	}
	w.Sent(7)
	if err := ws.Acknowledge("", w.ID(), 8); !errors.Is(err, fault.ErrConflict) {
		t.Errorf("an index that was not sent: %v; want a conflict", err)
	}
	if err := ws.Acknowledge("", w.ID()+"x", 7); !errors.Is(err, api.ErrWatchNotFound) {
		t.Errorf("an unknown ID: %v; want that the watch is not found", err)
	}
	w.Close(func() {})
	if err := ws.Acknowledge("", w.ID(), 7); !errors.Is(err, api.ErrWatchNotFound) {
		t.Errorf("a watch that has ended: %v; want that the watch is not found", err)
	}
	if err := ws.Remove("", w.ID()); !errors.Is(err, api.ErrWatchNotFound) {
		t.Errorf("removal of a watch that has ended: %v; want that the watch is not found", err)
	}
	wantProgress(t, ws, 7, watchProgress{Lost: []string{"a"}})
}

func TestWatchNames(t *testing.T) {
	ws := oldWatchers()
	for _, name := range []string{"", strings.Repeat("x", 129), "a\nb", "a\x00", "\u202ea", "a\xff", "node:n1"} {
		if _, err := ws.Add("", name, "payments"); !errors.Is(err, registry.ErrInvalid) {
			t.Errorf("%q: %v; want an invalid name", name, err)
		}
	}
	for _, name := range []string{"gateway-7", "Köln Süd", strings.Repeat("x", 128), "nodes"} {
		add(t, ws, name, "payments")
	}
}

func TestRemovedWatchIsNotWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ws := oldWatchers()
		add(t, ws, "a", "payments").Close(func() {})
		a := add(t, ws, "a", "payments", "orders")
		acknowledge(t, add(t, ws, "b", "payments"), 7)
		result := startProgress(t.Context(), ws, 7)
		if err := ws.Remove("", a.ID()); err != nil {
			t.Fatal(err)
		}
		if p, _ := result(); p.Acknowledged != 1 || !p.complete() {
			t.Errorf("%+v; want a complete progress with 1 acknowledgement", p)
		}
		a.Close(func() {}) // The connection ends later.
		wantProgress(t, ws, 9, watchProgress{Pending: []string{"b"}})
		if len(ws.services) != 1 {
			t.Errorf("%d services, want one", len(ws.services))
		}
	})
}

func TestProgressAsksEachWatchOnceForAnIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ws := oldWatchers()
		behind, sent := add(t, ws, "a", "payments"), add(t, ws, "b")
		done, other := add(t, ws, "c", "payments"), add(t, ws, "d", "orders")
		behind.Sent(6)
		sent.Sent(7)
		acknowledge(t, done, 7)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		startProgress(ctx, ws, 7)
		startProgress(ctx, ws, 7)
		if !notified(behind) || notified(behind) || !notified(sent) || notified(done) || notified(other) {
			t.Error("want one notification, for each watch that has not acknowledged")
		}
		if !notified(add(t, ws, "late", "payments")) {
			t.Error("a watch that opens during a drain is not asked")
		}
		startProgress(ctx, ws, 9)
		behind.Sent(8)
		if !notified(behind) {
			t.Error("no notification although a drain waits for a later index; want one")
		}
		startProgress(ctx, ws, 9)
		if notified(behind) {
			t.Error("a second notification for an index; want none")
		}
	})
}

func TestProgressWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ws := oldWatchers()
		a, b, lost := add(t, ws, "a", "payments"), add(t, ws, "b"), add(t, ws, "lost", "payments")
		first, second := startProgress(t.Context(), ws, 7), startProgress(t.Context(), ws, 9)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		third := startProgress(ctx, ws, 7)
		late := add(t, ws, "late", "payments") // It is not waited for, because it starts from a newer state.
		time.Sleep(time.Second)
		if p, took := third(); took != time.Second || len(p.Pending) != 4 {
			t.Errorf("after %s: %+v; want 4 pending watches after 1s", took, p)
		}
		acknowledge(t, a, 7)
		acknowledge(t, b, 6)
		lost.Close(func() {})
		time.Sleep(time.Second)
		acknowledge(t, b, 8)
		want := watchProgress{Acknowledged: 2, Pending: []string{"late"}, Lost: []string{"lost"}}
		if p, took := first(); took != 2*time.Second || !cmp.Equal(p, want) {
			t.Errorf("after %s: %+v; want %+v after 2s", took, p, want)
		}
		time.Sleep(time.Second)
		acknowledge(t, late, 9)
		acknowledge(t, a, 9)
		acknowledge(t, b, 10)
		if p, took := second(); took != 3*time.Second || p.Acknowledged != 3 {
			t.Errorf("after %s: %+v; want 3 acknowledgements after 3s", took, p)
		}
	})
}

func TestConcurrentAcknowledgements(t *testing.T) {
	ws := oldWatchers()
	watches := make([]*Watch, 2000)
	for i := range watches {
		watches[i] = add(t, ws, string(rune('a'+i%26)), "payments")
	}
	var drains, clients sync.WaitGroup
	for index := range uint64(20) {
		drains.Go(func() {
			if p := ws.progress(t.Context(), []string{"payments"}, index+1, nil); !p.complete() ||
				p.Acknowledged != len(watches) {
				t.Errorf("index %d: %+v; want a complete progress with %d acknowledgements", index+1, p, len(watches))
			}
		})
	}
	for _, w := range watches {
		clients.Go(func() {
			for index := range uint64(20) {
				w.Sent(index + 1)
				if err := ws.Acknowledge("", w.ID(), index+1); err != nil {
					t.Error(err)
				}
			}
		})
	}
	clients.Wait()
	drains.Wait()
}
