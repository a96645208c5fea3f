package docker

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/client/lifecycle"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registrar"
)

// supervised is a [Supervisor] whose registry only records what happens.
type supervised struct {
	*fakeEngine
	changes chan string // of the local address
	log     testutil.LogBuffer

	mu     sync.Mutex
	local  string // "" while the network is down
	events []string
}

// supervise starts a supervisor with an address, on a machine with a local address.
func supervise(f *fakeEngine, address, local string) (s *supervised, stop func()) {
	s = &supervised{fakeEngine: f, changes: make(chan string), local: local}
	supervisor := Supervisor{
		Engine:       f.connect(),
		Address:      address,
		LocalAddress: s.localAddress,
		Connect: func(ctx context.Context, run func(context.Context, Connection) error) error {
			return run(ctx, Connection{Log: slog.New(slog.NewTextHandler(&s.log, nil)), Follow: s.followSource})
		},
		Leave: func(_ context.Context, owner string) error {
			s.note("leave " + owner)
			return errors.New("no leader") // This must not end the sync.
		},
	}
	return s, concurrent.Start(f.Context(), func(ctx context.Context) {
		defer supervisor.Engine.Close()
		if err := supervisor.Run(ctx); errors.Is(err, ErrGaveUp) {
			s.note("gave up")
		} else if ctx.Err() == nil {
			f.Errorf("the supervisor returned %v before its context ended", err)
		}
	})
}

func (s *supervised) localAddress(context.Context) (string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.local == "" {
		return "", errors.New("network is unreachable")
	}
	return s.local, nil
}

func (s *supervised) followSource(
	ctx context.Context, owner string, newSource func(lifecycle.AddressWatch) registrar.Source,
) error {
	s.note("follow " + owner)
	watch := func(ctx context.Context, _ string) (string, error) {
		select {
		case next := <-s.changes:
			return next, nil
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
	return newSource(watch)(ctx, func([]registrar.Entry, error) {})
}

func (s *supervised) note(event string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.events = append(s.events, event)
}

func (s *supervised) wantEvents(after time.Duration, want string) {
	s.Helper()
	synctest.Sleep(after)
	s.mu.Lock()
	defer s.mu.Unlock()
	if got := strings.Join(s.events, ", "); got != want {
		s.Fatalf("got %q, want %q", got, want)
	}
}

func TestSyncMovesToANewLocalAddress(t *testing.T) {
	withEngine(t, func(f *fakeEngine) {
		s, stop := supervise(f, "", "127.0.0.2")
		defer stop()
		s.changes <- "127.0.0.3"
		s.wantEvents(time.Second, "follow docker:h@127.0.0.2, leave docker:h@127.0.0.2, follow docker:h@127.0.0.3")
	})
}

func TestFixedAddressNeedsNoLocalAddressAndOutlastsItsChange(t *testing.T) {
	withEngine(t, func(f *fakeEngine) {
		s, stop := supervise(f, "127.0.0.9", "")
		defer stop()
		s.changes <- "127.0.0.3"
		s.wantEvents(time.Second, "follow docker:h@127.0.0.9")
	})
}

func TestSyncWaitsForTheEngineAndTheNetwork(t *testing.T) {
	withEngine(t, func(f *fakeEngine) {
		f.down.Store(true)
		s, stop := supervise(f, "", "")
		defer stop()
		s.wantEvents(time.Minute, "")
		f.down.Store(false)
		s.wantEvents(time.Hour, "")

		s.mu.Lock()
		s.local = "127.0.0.2"
		s.mu.Unlock()
		s.wantEvents(2*time.Second, "follow docker:h@127.0.0.2")
		if got := strings.Count(s.log.String(), "level=ERROR"); got != 2 {
			t.Errorf("got %d errors in the log, want one for the engine and one for the network:\n%s", got, &s.log)
		}
	})
}

func TestSupervisorGivesUpOnAMissingEngine(t *testing.T) {
	withEngine(t, func(f *fakeEngine) {
		f.down.Store(true)
		s, stop := supervise(f, "", "127.0.0.2")
		defer stop()
		s.wantEvents(maxFailureTime-time.Second, "")
		s.wantEvents(5*time.Second, "gave up")
	})
}
