package soak

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/test/fakeservice"
)

const (
	// calmTime is enough for the breakers to close and for an incident to end, even if the nodes have a fault.
	calmTime = 150 * time.Second

	// reportTime is how much later than an outage its failures may be reported.
	reportTime = 45 * time.Second
)

// outage is a time in which the instances of stock fail.
type outage struct {
	name      string
	length    time.Duration
	behavior  fakeservice.Behavior
	incidents int // that it must make

	begin time.Time
}

func allOutages() []outage {
	flapping := fakeservice.Period{Length: 15 * time.Second, Every: 40 * time.Second}
	return []outage{
		{name: "all fail", length: 80 * time.Second, behavior: fakeservice.Behavior{FailedShare: 1}, incidents: 1},
		{name: "flapping", length: 140 * time.Second, behavior: fakeservice.Behavior{Failing: flapping}, incidents: 1},
		{name: "a blip", length: 3 * time.Second, behavior: fakeservice.Behavior{FailedShare: 0.2}},
		{name: "5% fail", length: 100 * time.Second, behavior: fakeservice.Behavior{FailedShare: 0.05}, incidents: 1},
	}
}

// injectOutages lets stock fail now and then, and returns the outages. The calm time after the last one ends within
// the duration.
func (s *system) injectOutages(ctx context.Context, duration time.Duration) (injected []outage) {
	setBehavior := func(b fakeservice.Behavior) {
		for _, instance := range s.stock {
			s.check(instance.SetBehavior(b))
		}
	}
	end := time.Now().Add(duration)
	all := allOutages()
	for ctx.Err() == nil {
		o := all[len(injected)%len(all)]
		if time.Until(end) < o.length+calmTime {
			break
		}
		o.begin = time.Now()
		o.behavior.Failing.Start = o.begin
		injected = append(injected, o)
		setBehavior(o.behavior)
		concurrent.Sleep(ctx, o.length)
		setBehavior(fakeservice.Behavior{})
		concurrent.Sleep(ctx, calmTime)
	}
	return injected
}

// callStock never fails. The incidents tell whether its calls have failed only during outages.
func (s *system) callStock(ctx context.Context) error {
	_ = s.callFromAll(ctx, http.MethodPost, "stock", http.StatusOK)
	return nil
}

// checkIncidents compares the incidents of all services with the outages. Faults of nodes, releases and killed
// instances fail no calls, so they must make none.
func (s *system) checkIncidents(outages []outage) {
	body, err := s.request(s.t.Context(), 0, "GET "+api.PathTransitions+"?limit=100000", "", http.StatusOK)
	s.must(err)
	var history api.TransitionList
	s.must(json.Unmarshal(body, &history))

	unexplained := map[*api.Incident]api.Transition{}
	for _, t := range history.Transitions {
		if t.Kind == api.TransitionIncident {
			unexplained[t.Incident] = t
		}
	}
	for _, o := range outages {
		s.t.Logf("%s outage of %s: %s", o.begin.Format(time.StampMilli), o.length, o.name)
		begun, ended := 0, 0
		for incident, t := range unexplained {
			if t.Service == "stock" && o.explains(incident) {
				s.t.Logf("    %s", t.Message)
				if incident.Ended {
					ended++
				} else {
					begun++
				}
				delete(unexplained, incident)
			}
		}
		if begun != o.incidents || ended != o.incidents {
			s.t.Errorf("the outage has %d beginnings and %d ends of incidents, want %d", begun, ended, o.incidents)
		}
	}
	for incident, t := range unexplained {
		s.t.Errorf("%s has an incident in a calm time, since %s: %s", t.Service, incident.Begin, t.Message)
	}
}

func (o outage) explains(incident *api.Incident) bool {
	return incident.Begin.After(o.begin) && incident.End.Before(o.begin.Add(o.length+reportTime))
}
