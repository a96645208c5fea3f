package remote

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/memnet"
	"github.com/musterhq/muster/registrar"
)

type fakeRegistry struct {
	listTakes, changeEvery time.Duration
	listErr, watchErr      error
}

func (r fakeRegistry) List(ctx context.Context) ([]registrar.Entry, error) {
	concurrent.Sleep(ctx, r.listTakes)
	return nil, r.listErr
}

func (r fakeRegistry) Watch(ctx context.Context, changed func()) error {
	for r.watchErr == nil && concurrent.Sleep(ctx, r.changeEvery) {
		changed()
	}
	return r.watchErr
}

func TestWhenListsArrive(t *testing.T) {
	tests := map[string]struct {
		registry fakeRegistry
		want     []int64 // in milliseconds
		warnings int
	}{
		"a watch that hangs": {fakeRegistry{changeEvery: time.Hour}, []int64{0, 10_000, 20_000}, 0},
		"rare changes":       {fakeRegistry{changeEvery: 3 * time.Second}, []int64{0, 3_000, 6_000}, 0},
		"constant changes": {
			fakeRegistry{changeEvery: time.Millisecond, listTakes: time.Second},
			[]int64{1_000, 2_050, 7_050, 12_050},
			0,
		},
		"a watch that fails": {fakeRegistry{watchErr: io.EOF}, []int64{0, 50, 1_000, 2_000, 3_000, 4_000, 5_000}, 1},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log testutil.LogBuffer
				source := Follow(test.registry, slog.New(slog.NewTextHandler(&log, nil)))
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				began := time.Now()
				var got []int64
				err := source(ctx, func([]registrar.Entry, error) {
					got = append(got, time.Since(began).Milliseconds())
					if len(got) == len(test.want) {
						cancel()
					}
				})
				if err != nil || !slices.Equal(got, test.want) {
					t.Errorf("got lists after %v ms and the error %v, want %v", got, err, test.want)
				}
				if warnings := strings.Count(log.String(), "WARN"); warnings != test.warnings {
					t.Errorf("got %d warnings, want %d", warnings, test.warnings)
				}
			})
		})
	}
}

// httpRegistry sends one request for each list and each watch.
type httpRegistry struct{ *Client }

func (r httpRegistry) List(ctx context.Context) ([]registrar.Entry, error) {
	_, err := r.Get(ctx, "/", new(any))
	return nil, err
}

func (r httpRegistry) Watch(ctx context.Context, _ func()) error {
	_, err := r.List(ctx)
	return err
}

func TestOverloadedServerGetsFewRequests(t *testing.T) {
	// The list and the watch may both get through whenever a pause has ended.
	for retryAfter, want := range map[string]struct{ least, most int64 }{
		"":                              {100, 160},
		"soon":                          {100, 160},
		"60":                            {8, 20},
		"999999999":                     {2, 4},
		"Sat, 01 Jan 2000 00:09:50 GMT": {2, 8},
	} {
		synctest.Test(t, func(t *testing.T) {
			var requests atomic.Int64
			var network memnet.Network
			server := network.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				requests.Add(1)
				w.Header().Set("Retry-After", retryAfter)
				w.WriteHeader(http.StatusTooManyRequests)
			}))
			defer server.Close()
			client, err := NewClient(Config{URL: server.URL})
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			client.transport.DialContext = network.DialContext

			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute-time.Second)
			defer cancel()
			_ = Follow(httpRegistry{client}, slog.New(slog.DiscardHandler))(ctx, func([]registrar.Entry, error) {})
			if got := requests.Load(); got < want.least || got > want.most {
				t.Errorf("Retry-After %q: got %d requests in ten minutes, want %+v", retryAfter, got, want)
			}
		})
	}
}
