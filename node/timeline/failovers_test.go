package timeline

import (
	"testing"
	"time"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

func copyID(site, id string) string { return "cluster:" + site + ":" + id + "-0123abcd" }

// copyOf returns a copy with a new version, which must not count as a release.
func copyOf(site, id string) *registry.Instance {
	return &registry.Instance{
		Service: id[:1], ID: copyID(site, id), Status: registry.Healthy, Metadata: map[string]string{"version": "7"},
	}
}

func (s *script) copyFrom(site, id string) {
	s.change(copyID(site, id), operation.Register{}, copyOf(site, id))
}

func TestFailoverIsOneEventWhileItsCopiesChange(t *testing.T) {
	wantTimeline(t, `
		00:00 crash | q 1: q1 crashed with SIGKILL
		00:01 failover | q failed over and was served from north and west for 5 minutes
		05:04 change | q 1: q2 started
		05:08 change | q 1: q2 stopped
		05:09 failover | q failed over and is served from west
		2 failovers and 1 crash`,
		func(s *script) {
			s.crash("q1")
			s.copyFrom("west", "q1")
			s.copyFrom("north", "q1")
			s.wait(5 * time.Minute)
			s.stop(copyID("west", "q1"))
			s.start("1", "q2")
			s.stop(copyID("north", "q1"))
			s.wait(time.Second)
			s.stop("q2")
			s.copyFrom("west", "q1")
		})
}

func TestServiceOfTheOtherSiteIsNoFailover(t *testing.T) {
	wantTimeline(t, `
		00:00 change | s is served from west`,
		func(s *script) { s.copyFrom("west", "s1") })
}

func TestFailoverShowsInEachPeriodThatItOverlaps(t *testing.T) {
	s := newScript()
	s.start("1", "p1")
	s.stop("p1")
	s.wait(time.Hour)
	s.copyFrom("west", "p1")
	s.wait(3 * time.Hour)
	s.stop(copyID("west", "p1"))

	for hour, want := range map[time.Duration]string{0: "", 2: "1 failover", 5: ""} {
		since := midnight.Add(hour * time.Hour)
		if got := s.tell(since, since.Add(time.Minute), 10).Summary; got != want {
			t.Errorf("hour %d: got %q, want %q", hour, got, want)
		}
	}
}

func TestFailoverWhoseBeginningHasLeftTheHistory(t *testing.T) {
	wantTimeline(t, `
		00:02 failover | q is no longer failing over to west
		1 failover`,
		func(s *script) {
			ids := []string{"q1", "q2", "q3"}
			for _, id := range ids {
				s.instances[copyID("west", id)] = copyOf("west", id)
			}
			for _, id := range ids {
				s.stop(copyID("west", id))
			}
		})
}
