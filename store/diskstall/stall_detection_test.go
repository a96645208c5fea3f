package diskstall

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/testutil"
)

func TestLimitDependsOnMultiplierAndSize(t *testing.T) {
	for _, test := range []struct {
		multiplier int
		bytes      int64
		limit      time.Duration
	}{
		{1, 0, 10 * time.Second},
		{1, PieceBytes - 1, 10 * time.Second},
		{1, 2 * PieceBytes, 30 * time.Second},
		{4, 0, 40 * time.Second},
	} {
		synctest.Test(t, func(t *testing.T) {
			log := new(testutil.LogBuffer)
			m := NewMonitor(test.multiplier, slog.New(slog.NewTextHandler(log, nil)))
			end := m.Begin("state.db", test.bytes)
			if time.Sleep(test.limit - time.Millisecond); m.Err() != nil {
				t.Errorf("%+v: before the limit: %v", test, m.Err())
			}
			_ = m.Watch("raft.db", func() error { return nil }) // Other writes change nothing.
			time.Sleep(2 * time.Millisecond)
			if err := m.Err(); !errors.Is(err, ErrStalled) || !strings.Contains(err.Error(), "state.db") {
				t.Errorf("%+v: after the limit: %v, want ErrStalled with the file", test, err)
			}
			if end(); m.Err() != nil || strings.Count(log.String(), "state.db") != 2 {
				t.Errorf("%+v: after the write: %v, want no error and two log lines:\n%s", test, m.Err(), log)
			}
		})
	}
}
