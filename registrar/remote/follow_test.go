package remote

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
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
		"a watch that fails": {fakeRegistry{watchErr: io.EOF}, []int64{0, 50, 1_000, 2_000}, 1},
		"a list that fails":  {fakeRegistry{changeEvery: time.Hour, listErr: io.EOF}, []int64{0, 1_000, 2_000}, 0},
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
