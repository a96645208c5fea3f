package workaround

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/store/diskstall"
)

// testVoters is a cluster as one node sees it. It has a letter for each voter. The node under test is "a".
type testVoters struct {
	self    string
	voters  string
	cut     string    // two nodes that can't reach each other
	hanging string    // the others whose disks hang
	until   time.Time // then they work again

	handlers map[string]peer.Handler
}

func (v testVoters) Handle(name string, h peer.Handler) { v.handlers[name] = h }
func (v testVoters) Voters() []string                   { return strings.Split(v.voters, "") }

func (v testVoters) Call(ctx context.Context, id, name string, request []byte) ([]byte, error) {
	if v.cut == v.self+id || v.cut == id+v.self {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	v.self, v.handlers = id, map[string]peer.Handler{}
	NewStallGuard(id, v, diskstall.NewMonitor(1, slog.New(slog.DiscardHandler)), func() error {
		if strings.Contains(v.hanging, id) {
			concurrent.Sleep(ctx, time.Until(v.until))
		}
		return ctx.Err()
	})
	return v.handlers[name](ctx, request)
}

func TestStalledNodeEndsOnlyIfTheOthersCanContinue(t *testing.T) {
	const never = time.Hour
	for name, test := range map[string]struct {
		voters, cut, hanging string
		own, others          time.Duration // how long the disks hang
		multiplier           int
		wantEnd              time.Duration // 0 means never
	}{
		"only this disk":    {voters: "abc", own: never, wantEnd: 12 * time.Second},
		"with a multiplier": {voters: "abc", own: never, multiplier: 3, wantEnd: 32 * time.Second},
		"two of five disks": {
			voters: "abcde", hanging: "b", own: never, others: never, wantEnd: 12 * time.Second,
		},
		"a read replica": {
			voters: "bcd", hanging: "b", own: never, others: never, wantEnd: 12 * time.Second,
		},
		"the others recover": {
			voters: "abc", hanging: "bc", own: never, others: time.Minute, wantEnd: 62 * time.Second,
		},
		"it reaches only one voter":    {voters: "abc", cut: "ac", own: never, wantEnd: 12 * time.Second},
		"the others are not connected": {voters: "abc", cut: "bc", own: never},
		"a slow disk":                  {voters: "abc", own: 9 * time.Second},
		"two of three disks":           {voters: "abc", hanging: "b", own: never, others: never},
		"one of two voters":            {voters: "ab", own: never},
		"the only voter":               {voters: "a", own: never},
		"shared storage, this disk later": {
			voters: "abc", hanging: "bc", own: time.Minute + time.Second, others: time.Minute,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := diskstall.NewMonitor(max(test.multiplier, 1), slog.New(slog.DiscardHandler))
				voters := testVoters{
					"a", test.voters, test.cut, test.hanging, time.Now().Add(test.others), map[string]peer.Handler{},
				}
				guard := NewStallGuard("a", voters, disk, nil)
				defer time.AfterFunc(test.own, disk.Begin("raft.db", 0)).Stop()
				ctx, cancel := context.WithTimeout(t.Context(), never/2)
				defer cancel()
				start := time.Now()
				time.Sleep(time.Millisecond) // so that no check falls on the limit
				err := guard.Run(ctx)
				took := time.Since(start).Round(time.Second)
				if ended := errors.Is(err, diskstall.ErrStalled); ended != (test.wantEnd > 0) ||
					(ended && took != test.wantEnd) {
					t.Errorf("after %s: %v, want the end after %s (0s means never)", took, err, test.wantEnd)
				}
			})
		})
	}
}

func TestNodeConfirmsItsDiskOnlyAfterASync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, syncs := make(chan error), 0
		guard := &StallGuard{sync: func() error { syncs++; return <-disk }}
		ask := func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			err := guard.Sync(ctx)
			return err
		}
		if errs := []error{ask(), ask()}; slices.Contains(errs, nil) {
			t.Errorf("while the disk hangs: %v, want errors", errs)
		}
		close(disk)
		synctest.Wait()
		if err := ask(); err != nil || syncs != 2 {
			t.Errorf("afterwards: %v with %d syncs in all, want no error and 2", err, syncs)
		}
	})
}
