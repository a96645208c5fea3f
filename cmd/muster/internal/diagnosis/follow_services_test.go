package diagnosis

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	musterhttp "github.com/musterhq/muster/http"
	"github.com/musterhq/muster/internal/testutil/memnet"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
)

// followedServices is a real node in virtual time. The follower sees its services, but not its history.
// An instance with the ID "i2" runs at 127.0.0.2.
type followedServices struct {
	*followed
	client   *apiclient.Client
	requests atomic.Int64
	isOld    atomic.Bool // the node has no conditions, like one of version 0.1
}

func followServices(t *testing.T, query apiclient.TransitionQuery) *followedServices {
	t.Helper()
	s := &followedServices{followed: newFollowed(t)}
	log, network := memlog.New("C1"), new(memnet.Network)
	t.Cleanup(log.Close)
	front, err := musterhttp.New(musterhttp.Config{Node: log.Join("n1", "").Node})
	if err != nil {
		t.Fatal(err)
	}
	handler := front.Handler()
	server := network.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.requests.Add(1)
		if s.isOld.Load() && r.URL.Path == api.PathConditions {
			r.URL.Path = "/v1/unknown"
		}
		handler.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	s.client, err = apiclient.NewWith(apiclient.Options{
		Addresses: []string{server.URL}, Transport: &http.Transport{DialContext: network.DialContext},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.client.Close)
	s.observers = observersFor(s.client, query)
	s.start(query)
	time.Sleep(time.Millisecond)
	return s
}

func send[T any](s *followedServices, call apiclient.Call[T]) {
	s.t.Helper()
	if _, err := apiclient.Do(s.t.Context(), s.client, call); err != nil {
		s.t.Fatal(err)
	}
}

func instanceOf(service, id string) registry.Instance {
	port := 1
	for _, c := range service {
		port = (port*31 + int(c)) % 60_000
	}
	return registry.Instance{Service: service, ID: id, Address: "127.0.0." + id[1:], Port: port + 1}
}

func (s *followedServices) register(service string, ids ...string) {
	for _, id := range ids {
		send(s, apiclient.Register(instanceOf(service, id)))
	}
}

func (s *followedServices) report(service, id string, status registry.Status) {
	send(s, apiclient.ReportHealth(service, id, api.HealthReport{Status: status}))
}

func (s *followedServices) wantAfter(d time.Duration, lines ...string) {
	s.t.Helper()
	time.Sleep(d)
	s.want(lines...)
}

func TestFollowReportsALostMachineInOneLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := followServices(t, apiclient.TransitionQuery{})
		var services, listed []string
		for n := range 30 {
			services = append(services, fmt.Sprintf("s%02d", n))
			listed = append(listed, services[n]+"/i2")
			s.register(services[n], "i1", "i3")
			leased := instanceOf(services[n], "i2")
			leased.Lease = &registry.Lease{TTL: registry.Duration(15 * time.Second)}
			send(s, apiclient.Register(leased))
			time.Sleep(150 * time.Millisecond)
		}
		names := strings.Join(listed[:maxListed], ", ") + " and 20 more"
		s.wantAfter(40*time.Second, "unhealthy  30 instances at 127.0.0.2 are unhealthy: "+names)

		before := s.requests.Load()
		s.wantAfter(9 * followInterval)
		if got := s.requests.Load() - before; got != 20 {
			t.Errorf("got %d requests in 10 polls without a change, want 20", got)
		}

		// A service that is already degraded loses another instance.
		s.report("s00", "i3", registry.Unhealthy)
		s.wantAfter(held, "unhealthy  s00: i3 at 127.0.0.3 is unhealthy")

		for _, service := range services {
			s.register(service, "i2")
		}
		s.wantAfter(held, "resolved  30 instances at 127.0.0.2 are healthy again: "+names)
		send(s, apiclient.Deregister("s00", "i3", 0))
		s.wantAfter(held, "resolved  s00: i3 is no longer registered")
	})
}

func TestFollowAgreesWithTheConditionOfAService(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := followServices(t, apiclient.TransitionQuery{})
		const isDown = "down  shop is down: i1 is reported as unhealthy at 127.0.0.1"
		s.register("shop", "i1")
		s.report("shop", "i1", registry.Unhealthy)
		s.wantAfter(held, isDown)

		s.isOld.Store(true)
		s.report("shop", "i1", registry.Healthy)
		s.wantAfter(time.Hour, "cluster  cannot follow the conditions of the services: "+errNoConditions.Error())
		s.isOld.Store(false)
		s.wantAfter(held, "resolved  shop is working again", "resolved  following the conditions of the services again")

		s.report("shop", "i1", registry.Unhealthy)
		s.wantAfter(held, isDown)
		send(s, apiclient.Deregister("shop", "i1", 0))
		s.wantAfter(flapFactor*held, "resolved  shop was deregistered")
	})
}

func TestFollowReportsASecondOutageOfAServiceThatHasPartlyRecovered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := followServices(t, apiclient.TransitionQuery{})
		const isDown = "down  shop is down: 2 instances are reported as unhealthy"
		s.register("shop", "i1", "i2")
		s.report("shop", "i1", registry.Unhealthy)
		s.report("shop", "i2", registry.Unhealthy)
		s.wantAfter(held, isDown)
		s.report("shop", "i1", registry.Healthy)
		s.wantAfter(longHold+followInterval, "unhealthy  shop: i2 at 127.0.0.2 is unhealthy",
			"degraded  shop is degraded: i2 is reported as unhealthy at 127.0.0.2")
		s.report("shop", "i1", registry.Unhealthy)
		s.wantAfter(held, isDown)
	})
}

func TestFollowDoesNotResolveACrashThatTheNodeHasForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := followServices(t, apiclient.TransitionQuery{})
		for _, service := range []string{"a", "b", "c", "d"} {
			start := api.FailedStart{ID: "i1", Address: "127.0.0.1", Exit: registry.Exit{Status: 3}}
			send(s, apiclient.ReportFailedStart(service, start))
		}
		s.wantAfter(held, "down  4 services are down: a, b, c, d")
		s.register("a", "i1")
		s.wantAfter(held, "resolved  a is working again")

		// The node's answers are the same as if a day had passed.
		o := &serviceObserver{client: s.client, details: map[string]serviceDetails{
			"old": {readAt: keyOf(api.ServiceCondition{Condition: api.ConditionDown})},
		}}
		old := subject{noun: nounService, service: "old"}
		if states, err := o.observe(t.Context(), []subject{old}); err != nil || states[old].severity != forgotten {
			t.Errorf("got %+v and the error %v, want that the service is forgotten", states[old], err)
		}
	})
}

func TestFollowResolvesAServiceThatIsNoLongerCalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := followServices(t, apiclient.TransitionQuery{})
		send(s, apiclient.ReportCalls(api.CallReport{
			From: "web", To: "typo", Period: registry.Duration(time.Second), Count: 1, Failed: 1,
		}))
		s.wantAfter(held, "down  typo is down: 100% of calls failing; no instances registered")
		s.wantAfter(time.Minute, "resolved  typo is no longer called")
	})
}

func TestFollowReportsThatOnlyARejectedVersionIsLeft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := followServices(t, apiclient.TransitionQuery{})
		register := func(id, version string) {
			i := instanceOf("shop", id)
			i.Metadata = map[string]string{"version": version}
			send(s, apiclient.Register(i))
		}
		register("i1", "1")
		policy := registry.Policy{Service: "shop", AutoRollout: new(registry.Duration(time.Hour))}
		send(s, apiclient.SetPolicy(policy, 0))
		register("i2", "2")
		send(s, apiclient.ChangeRollout("shop", "2", api.RolloutAbort, 0))
		s.wantAfter(held)
		send(s, apiclient.Deregister("shop", "i1", 0))
		s.wantAfter(held, "degraded  shop is degraded: all traffic is going to a rejected version: 2")
		register("i1", "1")
		s.wantAfter(held, "resolved  shop is working again")
	})
}

func TestFollowWaitsForAnInstanceThatWarmsUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := followServices(t, apiclient.TransitionQuery{})
		s.register("shop", "i1")
		cold := instanceOf("shop", "i2")
		cold.Checks = []registry.Check{{Name: "ready", Type: registry.CheckTTL, TTL: registry.Duration(time.Second)}}
		send(s, apiclient.Register(cold))
		s.wantAfter(longHold - held)
		s.wantAfter(2*held, "unhealthy  shop: i2 at 127.0.0.2 is unhealthy")
	})
}

func TestFollowKeepsToItsSelection(t *testing.T) {
	for id, want := range map[string]string{
		"":   "unhealthy  shop: 2 instances at 127.0.0.2, 127.0.0.3 are unhealthy: i2, i3",
		"i3": "unhealthy  shop: i3 at 127.0.0.3 is unhealthy",
	} {
		synctest.Test(t, func(t *testing.T) {
			s := followServices(t, apiclient.TransitionQuery{Service: "Shop", ID: id})
			for _, service := range []string{"shop", "cart"} {
				s.register(service, "i1", "i2", "i3")
				s.report(service, "i2", registry.Unhealthy)
				s.report(service, "i3", registry.Unhealthy)
			}
			s.wantAfter(held, want)
		})
	}
}
