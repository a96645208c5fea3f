package apiclient

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
)

const stall = 200 * time.Millisecond

// save saves a snapshot from these nodes and returns its content.
func save(t *testing.T, stall time.Duration, nodes ...string) (string, error) {
	t.Helper()
	var got []byte
	err := SaveSnapshot(t.Context(), client(t, nodes...), false, stall, func(snapshot io.Reader) (err error) {
		got, err = io.ReadAll(snapshot)
		return err
	})
	return string(got), err
}

// restore restores a snapshot of 1 MB on these nodes.
func restore(t *testing.T, nodes ...string) (Response[api.RestoreResponse], error) {
	t.Helper()
	snapshot := bytes.Repeat([]byte("snapshot"), 1<<17)
	return RestoreSnapshot(t.Context(), client(t, nodes...), "", stall, bytes.NewReader(snapshot), int64(len(snapshot)))
}

func sending(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "the snapshot") }

// restoring reads the whole body and reports success.
func restoring(w http.ResponseWriter, r *http.Request) {
	n, err := io.Copy(io.Discard, r.Body)
	if err != nil || n != r.ContentLength {
		http.Error(w, fmt.Sprint(n, err), http.StatusBadRequest)
		return
	}
	w.Header().Set(api.HeaderIndex, "42")
	fmt.Fprint(w, `{"index": 42, "instances": 7, "services": 3}`)
}

func TestSaveSnapshotFromFirstAvailableNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		none, one := serve(t, failing(api.CodeNoLeader, "")), serve(t, sending)
		got, err := save(t, stall, unreachable(t), none.url, one.url)
		if err != nil || got != "the snapshot" || none.asked.Load() != 1 {
			t.Errorf("got %q, error %v; the one without was asked %d times", got, err, none.asked.Load())
		}
	})
}

func TestSaveSnapshotFailsIfTheConnectionIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cut, whole := serve(t, cuttingOff), serve(t, sending)
		got, err := save(t, stall, cut.url, whole.url)
		if err == nil || !strings.Contains(err.Error(), cut.url) {
			t.Errorf("got %q, error %v, want an error that names the node", got, err)
		}
		if whole.asked.Load() != 0 {
			t.Error("the next node's snapshot was appended to an incomplete one")
		}
	})
}

func TestSaveSnapshotAcceptsSlowProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			for range 6 {
				time.Sleep(stall / 2)
				fmt.Fprint(w, "part ")
				_ = http.NewResponseController(w).Flush()
			}
		})
		if got, err := save(t, stall, slow.url); err != nil || got != strings.Repeat("part ", 6) {
			t.Errorf("got %q, error %v, want six parts", got, err)
		}
	})
}

func TestSaveSnapshotWaitsForASlowCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		large := serve(t, func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, 1<<20)) })
		err := SaveSnapshot(t.Context(), client(t, large.url), false, stall, func(snapshot io.Reader) error {
			_, _ = snapshot.Read(make([]byte, 1))
			time.Sleep(2 * stall)
			_, err := io.Copy(io.Discard, snapshot)
			return err
		})
		if err != nil {
			t.Errorf("got %v, want no error", err)
		}
	})
}

func TestSaveSnapshotFailsWithoutProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stuck := serve(t, func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprint(w, "part")
			_ = http.NewResponseController(w).Flush()
			unresponsive(w, r)
		})
		if got, err := save(t, stall, stuck.url); !errors.Is(err, fault.ErrTimeout) {
			t.Errorf("got %q, error %v, want %v", got, err, fault.ErrTimeout)
		}
	})
}

func TestRestoreMovesToTheNextNodeOnlyIfNotApplied(t *testing.T) {
	for name, c := range map[string]struct {
		first http.HandlerFunc
		next  bool
		want  error
	}{
		"no leader":                 {failing(api.CodeNoLeader, api.NotApplied), true, nil},
		"overloaded":                {failing(api.CodeOverloaded, api.NotApplied), true, nil},
		"not ready":                 {failing(api.CodeNotReady, api.NotApplied), true, nil},
		"no leader, outcome unsure": {failing(api.CodeNoLeader, api.OutcomeUnknown), false, fault.ErrNoLeader},
		"another restore":           {failing(api.CodeConflict, api.NotApplied), false, fault.ErrConflict},
		"a hang-up":                 {hangingUp, false, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				first, next := serve(t, c.first), serve(t, restoring)
				result, err := restore(t, first.url, next.url)
				if (next.asked.Load() > 0) != c.next || (err == nil) != c.next ||
					(!errors.Is(err, c.want) && c.want != nil) {
					t.Fatalf("the next one was asked %d times, error %v, want it asked: %t", next.asked.Load(),
						err, c.next)
				}
				if want := (api.RestoreResponse{Index: 42, Instances: 7, Services: 3}); c.next &&
					(!reflect.DeepEqual(result.Body, want) || result.Index != 42) {
					t.Errorf("got %+v, want %+v", result, want)
				}
			})
		})
	}
}

func TestRefusedRestoreSendsNoBody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refusing := serve(t, failing(api.CodeConflict, api.NotApplied))
		sent := 0
		size := int64(64 << 20)
		_, err := RestoreSnapshot(t.Context(), client(t, refusing.url), "", stall,
			readerAt(func(b []byte) { sent += len(b) }), size)
		if !errors.Is(err, fault.ErrConflict) || fault.IsUnknown(err) {
			t.Errorf("error %v, want a conflict, not applied", err)
		}
		if sent > 1<<20 {
			t.Errorf("%d bytes were sent to a node that refused, want at most %v", sent, 1<<20)
		}
	})
}

type readerAt func(b []byte)

func (r readerAt) ReadAt(b []byte, _ int64) (int, error) {
	r(b)
	return len(b), nil
}

func TestRestoreMayTakeLongerThanTheIdleTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := serve(t, func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			time.Sleep(3 * stall)
			fmt.Fprint(w, `{"index": 42}`)
		})
		if result, err := restore(t, slow.url); err != nil || result.Body.Index != 42 {
			t.Errorf("got %+v, error %v, want index 42", result, err)
		}
	})
}

func TestStalledRestoreHasUnknownOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		given := make(chan struct{})
		stuck := serve(t, func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.CopyN(io.Discard, r.Body, 1)
			<-given // a server that does not read the body does not notice that the client has gone
		})
		defer close(given)
		snapshot := make([]byte, 1<<20) // more than the buffers of client and server hold
		_, err := RestoreSnapshot(t.Context(), client(t, stuck.url), "", stall, bytes.NewReader(snapshot),
			int64(len(snapshot)))
		if !errors.Is(err, fault.ErrTimeout) || !fault.IsUnknown(err) {
			t.Errorf("error %v, want a timeout with an unknown outcome", err)
		}
	})
}
