package docker

import (
	"errors"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

func TestListsAndEventsFollowAnUpgradeOfTheEngine(t *testing.T) {
	withEngine(t, func(f *fakeEngine) {
		f.version.Store("1.50")
		f.states.Store("a", "unhealthy")
		f.send("", "", "")
		f.want(3*time.Second, "a=unhealthy")
		f.states.Store("a", "healthy")
		f.send("health_status: healthy", "a", "")
		f.want(eventDelay, "a=healthy")
	})
}

// The requests hang if systemd keeps the engine's socket open.
func TestContainersLeaveAtOnceWhileTheEngineShutsDown(t *testing.T) {
	for _, hang := range []bool{false, true} {
		withEngine(t, func(f *fakeEngine) {
			f.states.Store("b", "healthy")
			f.states.Store("c", "healthy")
			f.want(2*time.Second, "a=healthy b=healthy c=healthy")
			f.down.Store(true)
			f.hangs.Store(hang)
			f.want(15*time.Second, "a=healthy b=healthy c=healthy error")
			f.send("kill", "a", "3")
			f.want(time.Millisecond, "b=healthy c=healthy error")
			f.send("die", "b", "")
			f.want(time.Millisecond, "c=healthy error")

			// Only the engine can tell that a container has survived its stop signal.
			f.want(90*time.Second, "c=healthy error")
			f.down.Store(false)
			f.hangs.Store(false)
			f.want(12*time.Second, "a=healthy b=healthy c=healthy")
		})
	}
}

func TestSyncEndsAfterTwoMinutesOfFailures(t *testing.T) {
	for _, test := range []struct {
		fail      func(*fakeEngine)
		meanwhile string
	}{
		{func(f *fakeEngine) { f.down.Store(true) }, "a=healthy error"},
		{func(f *fakeEngine) { f.hangs.Store(true) }, "a=healthy error"},
		{func(f *fakeEngine) { f.states.Store("a", "hangs") }, "a=unreadable"},
	} {
		withEngine(t, func(f *fakeEngine) {
			test.fail(f)
			f.want(119*time.Second, test.meanwhile)
			f.want(40*time.Second, "exit")

			// The next run has no list, so it sends no heartbeats.
			defer concurrent.Start(f.Context(), f.follow)()
			f.want(119*time.Second, "error")
			f.want(40*time.Second, "exit")
		})
	}
}

func TestShortOrPartialFailuresDoNotEndTheSync(t *testing.T) {
	withEngine(t, func(f *fakeEngine) {
		for range 2 {
			f.down.Store(true)
			f.want(110*time.Second, "a=healthy error")
			f.down.Store(false)
			f.want(2*time.Second, "a=healthy")
		}
		f.states.Store("b", "hangs")
		f.want(5*time.Minute, "a=healthy b=unreadable")
	})
}

func TestEngineThatIsMissingFromTheStartEndsTheSync(t *testing.T) {
	withEngine(t, func(f *fakeEngine) {
		f.down.Store(true)
		engine := f.connect()
		defer engine.Close()
		for minute, wantEnd := range []bool{false, false, true} {
			if err := engine.ReadName(f.Context()); errors.Is(err, ErrGaveUp) != wantEnd {
				f.Errorf("minute %d: got %v, want the end: %t", minute, err, wantEnd)
			}
			time.Sleep(time.Minute)
		}
	})
}
