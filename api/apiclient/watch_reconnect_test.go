package apiclient

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
)

// script is a transport with one prepared response per try. It works in virtual time.
type script struct {
	tries []func() (*http.Response, error)
	asked []string // hosts and queries of the requests
	at    []time.Time
}

func (s *script) RoundTrip(r *http.Request) (*http.Response, error) {
	n := len(s.asked)
	s.asked = append(s.asked, r.URL.Host+"?"+r.URL.RawQuery)
	s.at = append(s.at, time.Now())
	if accept := r.Header.Get("Accept"); accept != api.TypeNDJSON {
		return nil, fmt.Errorf("it accepts %q", accept)
	}
	if n >= len(s.tries) {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	response, err := s.tries[n]()
	if err == nil {
		context.AfterFunc(r.Context(), func() { _ = response.Body.Close() }) // like net/http
	}
	return response, err
}

// sends returns a response with these lines, which ends with an error, or normally if end is nil.
func sends(end error, lines ...string) func() (*http.Response, error) {
	return func() (*http.Response, error) {
		body := strings.NewReader(strings.Join(lines, "\n") + "\n")
		return &http.Response{
			StatusCode: 200, Header: http.Header{"Muster-Cluster": {"C1"}},
			Body: io.NopCloser(io.MultiReader(body, failingReader{end})),
		}, nil
	}
}

type failingReader struct{ err error }

func (f failingReader) Read([]byte) (int, error) {
	if f.err == nil {
		return 0, io.EOF
	}
	return 0, f.err
}

// stallsAfter returns a response with these lines that never ends.
func stallsAfter(lines ...string) func() (*http.Response, error) {
	return drips(0, func(yield func(string) bool) {
		for _, line := range lines {
			if !yield(line + "\n") {
				return
			}
		}
	})
}

// drips returns a response that sends parts with a pause before each, and never ends.
func drips(pause time.Duration, parts iter.Seq[string]) func() (*http.Response, error) {
	return func() (*http.Response, error) {
		from, to := io.Pipe()
		go func() {
			for part := range parts {
				time.Sleep(pause)
				if _, err := io.WriteString(to, part); err != nil {
					return
				}
			}
		}()
		return &http.Response{StatusCode: 200, Header: http.Header{}, Body: from}, nil
	}
}

func refuses(code api.Code) func() (*http.Response, error) {
	return func() (*http.Response, error) {
		body := fmt.Sprintf(`{"type": "about:blank", "status": %d, "code": %q, "detail": "said so"}`,
			code.Status(), code)
		return &http.Response{
			StatusCode: code.Status(),
			Header:     http.Header{},
			Body:       io.NopCloser(strings.NewReader(body)),
		}, nil
	}
}

const (
	snapshot4  = `{"event":"snapshot","id":4,"data":{"index":4,"service":"payments","instances":[]}}`
	delta5     = `{"event":"delta","id":5,"data":{"index":5,"service":"payments","upserted":[],"removed":["p1"]}}`
	unfinished = `{"event":"delta","data":{"index":6,"service":"payments","upserted":[],"removed":["p2"]}}`
)

// followed is the result of a watch on three nodes.
type followed struct {
	*script
	events []string
	lost   []Interruption
	err    error
}

func follow(t *testing.T, most int, tries ...func() (*http.Response, error)) *followed {
	t.Helper()
	f := &followed{script: &script{tries: tries}}
	synctest.Test(t, func(t *testing.T) {
		c := client(t, "http://n1", "http://n2", "http://n3")
		c.http.Transport = f.script
		lost := func(i Interruption) { f.lost = append(f.lost, i) }
		for e, err := range Watch(t.Context(), c, WatchRequest{Services: []string{"payments"}}, lost) {
			if err != nil {
				f.err = err
				break
			}
			id := uint64(0)
			if e.ID != nil {
				id = *e.ID
			}
			if f.events = append(f.events, fmt.Sprintf("%s %d", e.Event, id)); len(f.events) == most {
				break
			}
		}
		time.Sleep(time.Minute) // until all responses have noticed that the client has gone
	})
	return f
}

func TestWatchContinuesOnTheNextNodeAfterTheLastID(t *testing.T) {
	f := follow(t, 5, sends(errors.New("reset"), snapshot4, unfinished), sends(nil, delta5), sends(nil, delta5, delta5))
	if diff := cmp.Diff([]string{"snapshot 4", "delta 0", "delta 5", "delta 5", "delta 5"}, f.events); diff != "" ||
		f.err != nil {
		t.Errorf("%v (-want +got):\n%s", f.err, diff)
	}
	if diff := cmp.Diff([]string{
		"n1?service=payments", "n2?cluster=C1&index=4&service=payments", "n3?cluster=C1&index=5&service=payments",
	}, f.asked); diff != "" {
		t.Errorf("asked (-want +got):\n%s", diff)
	}
	if len(f.lost) != 2 || f.lost[0].Next != "http://n2" || !strings.Contains(f.lost[0].Err.Error(), "n1") ||
		!strings.Contains(f.lost[1].Err.Error(), "closed the watch") {
		t.Errorf("interruptions %+v, want two, with their nodes and reasons", f.lost)
	}
}

func TestWatchStartsOnTheFirstNodeThatResponds(t *testing.T) {
	f := follow(t, 1, refuses(api.CodeNotReady), sends(nil, snapshot4))
	if len(f.events) != 1 || f.err != nil || len(f.lost) != 0 {
		t.Errorf("events %v, error %v, interruptions %v, want only one event", f.events, f.err, f.lost)
	}
}

func TestWatchFailsOnlyIfItNeverStarted(t *testing.T) {
	none := refuses(api.CodeNotReady)
	if f := follow(t, 1, none, none, none, sends(nil, snapshot4)); !errors.Is(f.err, fault.ErrNotReady) {
		t.Errorf("error %v, want %v", f.err, fault.ErrNotReady)
	}
	tries := slices.Concat(
		[]func() (*http.Response, error){sends(nil, snapshot4)},
		slices.Repeat([]func() (*http.Response, error){none}, 60),
	)
	f := follow(t, 3, append(tries, sends(nil, delta5), sends(nil, delta5))...)
	if len(f.events) != 3 || f.err != nil {
		t.Fatalf("events %v, error %v, want 3 events", f.events, f.err)
	}
	if took := f.at[4].Sub(f.at[0]); took > 5*minWatchDelay {
		t.Errorf("it took %s to ask all nodes once, want at most %v", took, 5*minWatchDelay)
	}
	if last := f.at[61].Sub(f.at[41]); last < 5*time.Second || last > 20*maxWatchDelay {
		t.Errorf("the last twenty tries took %s, want %v to %v", last, 5*time.Second, 20*maxWatchDelay)
	}
	if pause := f.at[62].Sub(f.at[61]); pause > minWatchDelay {
		t.Errorf("reconnected only after %s, want at most %v", pause, minWatchDelay)
	}
}

// A proxy may accept each watch and close it immediately.
func TestUnstableWatchesBackOff(t *testing.T) {
	brief := slices.Repeat([]func() (*http.Response, error){sends(nil, delta5)}, 60)
	long := drips(stableAfter, slices.Values([]string{delta5 + "\n", delta5 + "\n", "<html>\n"}))
	f := follow(t, 64, append(brief, long, sends(nil, delta5), sends(nil, delta5))...)
	if len(f.events) != 64 || f.err != nil {
		t.Fatalf("events %v, error %v, want 64 events", f.events, f.err)
	}
	if took := f.at[3].Sub(f.at[0]); took > 4*minWatchDelay {
		t.Errorf("it took %s to ask all nodes once, want at most %v", took, 4*minWatchDelay)
	}
	if last := f.at[60].Sub(f.at[40]); last < 5*time.Second || last > 20*maxWatchDelay {
		t.Errorf("the last twenty took %s, want %v to %v", last, 5*time.Second, 20*maxWatchDelay)
	}
	if pause := f.at[61].Sub(f.at[60]); pause > 3*stableAfter+minWatchDelay {
		t.Errorf("after a stable watch, the next one started %s later, want at most %v", pause,
			3*stableAfter+minWatchDelay)
	}
}

func TestInvalidWatchEnds(t *testing.T) {
	if f := follow(t, 1, refuses(api.CodeInvalidRequest)); len(f.asked) != 1 ||
		api.ErrorCode(f.err) != api.CodeInvalidRequest {
		t.Errorf("asked %v, error %v, want one request and invalid_request", f.asked, f.err)
	}
	f := follow(t, 2, sends(nil, snapshot4), refuses(api.CodeConflict))
	if len(f.asked) != 2 || !errors.Is(f.err, fault.ErrConflict) {
		t.Errorf("asked %v, error %v, want two requests and a conflict", f.asked, f.err)
	}
}

func TestWatchLeavesUnresponsiveNode(t *testing.T) {
	for _, said := range [][]string{{snapshot4}, {}} {
		f := follow(t, len(said)+1, stallsAfter(said...), sends(nil, delta5))
		if len(f.events) != len(said)+1 || f.err != nil {
			t.Fatalf("events %v, error %v, want %d events", f.events, f.err, len(said)+1)
		}
		if waited := f.at[1].Sub(f.at[0]); waited < watchIdleTimeout || waited > watchIdleTimeout+2*time.Second {
			t.Errorf("the client waited for %s, want %v to %v", waited, watchIdleTimeout,
				watchIdleTimeout+2*time.Second)
		}
	}
}

func TestWatchLeavesNodeThatNeverCompletesAnEvent(t *testing.T) {
	endless := func(yield func(string) bool) {
		for yield(snapshot4 + "\n") {
			for range 1000 {
				if !yield(" ") {
					return
				}
			}
		}
	}
	f := follow(t, 2, drips(time.Second, endless), sends(nil, delta5))
	if len(f.events) != 2 || f.err != nil || len(f.asked) != 2 {
		t.Fatalf("events %v, error %v, asked %v, want 2 events from 2 requests", f.events, f.err, f.asked)
	}
	if waited := f.at[1].Sub(f.at[0]); waited < watchIdleTimeout || waited > watchIdleTimeout+3*time.Second {
		t.Errorf("the client waited for %s, want %v to %v", waited, watchIdleTimeout, watchIdleTimeout+3*time.Second)
	}
}

// A large event can take long on a slow connection, but it makes progress.
func TestWatchAcceptsSlowProgress(t *testing.T) {
	large := strings.Repeat(" ", 5*progressSize) + snapshot4 + "\n"
	bookmark := `{"event":"bookmark","id":9,"data":{"index":9}}` + "\n"
	parts := func(yield func(string) bool) {
		for part := range slices.Chunk([]byte(large), progressSize) {
			if !yield(string(part)) {
				return
			}
		}
		for yield(bookmark) {
		}
	}
	f := follow(t, 5, drips(15*time.Second, parts))
	if len(f.events) != 5 || f.err != nil || len(f.asked) != 1 {
		t.Errorf("events %v, error %v, asked %v, interruptions %v, want 5 events from one request", f.events, f.err,
			f.asked, f.lost)
	}
}

func TestSlowConsumerDoesNotEndTheWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := client(t, "http://n1")
		c.http.Transport = &script{tries: []func() (*http.Response, error){stallsAfter(snapshot4, delta5)}}
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
		defer cancel()
		taken := 0
		for _, err := range Watch(ctx, c, WatchRequest{All: true}, func(i Interruption) { t.Errorf("%+v", i) }) {
			if taken++; err != nil || taken == 2 {
				break
			}
			time.Sleep(time.Hour)
		}
		if taken != 2 {
			t.Errorf("%d events were taken, want 2", taken)
		}
	})
}

func TestIncompleteEventIsIgnored(t *testing.T) {
	half := func() (*http.Response, error) {
		return &http.Response{
			StatusCode: 200,
			Header:     http.Header{},
			Body:       io.NopCloser(strings.NewReader(snapshot4 + "\n" + delta5)),
		}, nil
	}
	f := follow(t, 2, half, sends(nil, delta5))
	if diff := cmp.Diff([]string{"snapshot 4", "delta 5"}, f.events); diff != "" || len(f.asked) != 2 {
		t.Errorf("asked %v (-want +got):\n%s", f.asked, diff)
	}
}

func TestInvalidEventsAreRejected(t *testing.T) {
	for _, line := range []string{"<html>", "{}", `{"event": 7}`, ""} {
		f := follow(t, 1, sends(nil, line), sends(nil, line), sends(nil, line))
		if f.err == nil || !strings.Contains(f.err.Error(), "is it a Muster node?") || len(f.asked) != 3 {
			t.Errorf("%q: asked %v, error %v, want an error that asks whether this is a Muster node", line,
				f.asked, f.err)
		}
	}
}

func TestCanceledWatchEndsWithoutError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := client(t, "http://n1")
		c.http.Transport = &script{tries: []func() (*http.Response, error){sends(nil, snapshot4)}}
		ctx, interrupt := context.WithTimeout(t.Context(), time.Second)
		defer interrupt()
		for e, err := range Watch(ctx, c, WatchRequest{All: true}, func(Interruption) {}) {
			if err != nil || *e.ID != 4 {
				t.Errorf("event %+v, error %v, want the id 4", e, err)
			}
		}
	})
}

func TestWatchStartsAgainInARecoveredCluster(t *testing.T) {
	const former = "01M823Y2FT0EV98Q7NNS8Q583M"
	var cluster atomic.Value
	cluster.Store(former)
	node := serve(t, func(w http.ResponseWriter, r *http.Request) {
		id := cluster.Load().(string)
		w.Header().Set(api.HeaderCluster, id)
		if expected := r.URL.Query().Get(api.ParamCluster); expected != "" && expected != id {
			failing(api.CodeConflict, api.NotApplied)(w, r)
			return
		}
		fmt.Fprintln(w, `{"event": "snapshot", "id": 7, "data": {}}`)
	})
	var got []api.EventType
	for e, err := range Watch(t.Context(), client(t, node.url), WatchRequest{Services: []string{"web"}},
		func(Interruption) {}) {
		if got = append(got, e.Event); err != nil {
			t.Fatal(err)
		}
		if len(got) == 3 {
			break
		}
		cluster.CompareAndSwap(former, api.RecoveredClusterID(former))
	}
	if want := []api.EventType{api.EventSnapshot, api.EventReset, api.EventSnapshot}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
