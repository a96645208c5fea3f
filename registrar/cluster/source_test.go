package cluster

import (
	"encoding/json/v2"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

func (s *site) report(id string, status registry.Status) {
	s.Helper()
	s.must(apiclient.Do(s.Context(), s.client, apiclient.ReportHealth("web", id, api.HealthReport{Status: status})))
}

func (s *site) setMaintenance(id string, enabled bool) {
	s.Helper()
	call := apiclient.SetMaintenance("web", id, registry.Maintenance{Enabled: enabled})
	s.must(apiclient.Do(s.Context(), s.client, call))
}

func (s *site) setSplit(split registry.Split) {
	s.Helper()
	call := apiclient.SetPolicy(registry.Policy{Service: "web", Split: split}, 0)
	s.must(apiclient.Do(s.Context(), s.client, call))
}

func (s *site) registerVersion(id, version string) {
	s.Helper()
	i := s.instance(id)
	i.Metadata = map[string]string{"version": version}
	s.put(i)
}

func TestServiceFailsOverAndBack(t *testing.T) {
	for _, pattern := range []string{"web", "WEB", "w*", "*"} {
		withSites(t, func(w *world, east, west *site) {
			east.register("a", "b")
			west.register("a", "c")
			east.syncFrom(west, pattern)
			east.wantCopies(time.Minute, "")

			east.deregister("b")
			east.wantCopies(moment, "")
			east.report("a", registry.Unhealthy)
			east.wantCopies(moment, "a.west c.west")
			east.report("a", registry.Healthy)
			east.wantCopies(moment, "")

			east.setMaintenance("a", true)
			east.wantCopies(moment, "a.west c.west")
			east.deregister("a")
			east.wantCopies(time.Minute, "a.west c.west")
			east.register("d")
			east.wantCopies(moment, "")

			w.wantLog("service failed over", 2)
			w.wantLog("service failed back", 2)
			w.wantLog("level=WARN", 2)
			w.wantLog("level=ERROR", 0)
		})
	}
}

func TestOnlyChosenServicesAreCopied(t *testing.T) {
	withSites(t, func(w *world, east, west *site) {
		west.register("a")
		p := east.syncFrom(west, "we", "db*")
		east.wantCopies(time.Minute, "")
		w.wantLog("no healthy instances at either site", 2)

		p.services = []string{"web"}
		p.restart()
		east.wantCopies(moment, "a.west")
		p.services = []string{"db"}
		p.restart()
		east.wantCopies(moment, "")
	})
}

func TestCopyHasTheFieldsOfItsOriginal(t *testing.T) {
	withSites(t, func(_ *world, east, west *site) {
		original := registry.Instance{
			Service: "Web", ID: strings.Repeat("a/", 63) + "a", Address: "a.west", Port: 81, Zone: "z", Weight: 7,
			Tags: []string{"t"}, Metadata: map[string]string{"version": "2", registrar.OwnerKey: "consul:dc1"},
			Identity: true,
			Checks:   []registry.Check{{Name: "up", Type: registry.CheckTTL, TTL: registry.Duration(time.Hour)}},
		}
		west.put(original)
		report := api.HealthReport{Check: "up", Status: registry.Healthy}
		west.must(apiclient.Do(west.Context(), west.client, apiclient.ReportHealth("web", original.ID, report)))
		east.syncFrom(west, "web")
		east.wantCopies(moment, "a.west")

		got := east.copies("web")[0].Normalize()
		want := original.Normalize()
		want.ID = got.ID
		want.RegistrationID = got.RegistrationID
		want.Checks = nil
		want.Lease = registrar.CopyLease()
		want.Metadata[registrar.OwnerKey] = "cluster:west"
		want.Metadata[sitecopy.SinceKey] = "2000-01-01T00:00:00Z"
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
		if site := sitecopy.Site(got.ID); site != "west" {
			t.Errorf("the ID %s names the site %q, want west", got.ID, site)
		}
	})
}

func TestOnlyWhatTheOtherSiteCallsIsCopied(t *testing.T) {
	withSites(t, func(_ *world, east, west *site) {
		west.registerVersion("a", "1")
		west.registerVersion("b", "1")
		west.registerVersion("c", "2")
		east.syncFrom(west, "web")
		east.wantCopies(moment, "a.west b.west c.west")

		west.setSplit(registry.Split{"2": 0})
		east.wantCopies(moment, "a.west b.west")
		west.setMaintenance("a", true)
		east.wantCopies(moment, "b.west")
		west.report("b", registry.Unhealthy)
		east.wantCopies(moment, "c.west") // It is better than none, as in DNS.
		west.setMaintenance("a", false)
		east.wantCopies(moment, "a.west")
	})
}

func TestCopyFromConsulCountsAsLocal(t *testing.T) {
	withSites(t, func(_ *world, east, west *site) {
		fromConsul := east.instance("a")
		fromConsul.Metadata = map[string]string{registrar.OwnerKey: "consul:dc1"}
		east.put(fromConsul)
		west.register("a")
		east.syncFrom(west, "web")
		east.wantCopies(time.Minute, "")
	})
}

func TestLastListAppliesWhileTheLinkIsDown(t *testing.T) {
	for _, state := range testutil.ShortOr([]linkState{dropping}, []linkState{refusing, dropping}) {
		withSites(t, func(w *world, east, west *site) {
			east.register("a")
			west.register("a")
			p := east.syncFrom(west, "web")
			east.wantCopies(moment, "")
			p.toRemote.set(state)
			west.register("b")
			east.wantCopies(2*time.Minute, "")

			east.deregister("a")
			east.wantCopies(moment, "a.west")
			east.wantCopies(20*time.Minute, "a.west")
			east.register("a")
			east.wantCopies(moment, "")
			if age := p.metric("muster_sync_source_age_seconds"); age < 20*60 {
				t.Errorf("the list is %v s old, want at least 20 minutes", age)
			}
			w.wantLog("continuing with last known state", 1)

			east.deregister("a")
			p.toRemote.set(up)
			east.wantCopies(15*time.Second, "a.west b.west")
			w.wantLog("source is readable again", 1)
		})
	}
}

func TestRestartWithoutTheOtherSiteKeepsTheFailover(t *testing.T) {
	withSites(t, func(w *world, east, west *site) {
		west.register("a")
		p := east.syncFrom(west, "web")
		east.wantCopies(moment, "a.west")
		p.toRemote.set(refusing)
		p.restart()
		east.wantCopies(20*time.Minute, "a.west")
		w.wantLog("instance changed", 1)
		east.register("a")
		east.wantCopies(moment, "")
	})
}

func TestOverloadedSiteGetsFewRequests(t *testing.T) {
	withSites(t, func(_ *world, east, west *site) {
		var requests atomic.Int64
		working := west.handler.Load()
		west.register("a")
		west.handler.Store(new(http.Handler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			requests.Add(1)
			problem := api.NewProblem(api.CodeRateLimited, "too many requests")
			w.Header().Set("Content-Type", "application/problem+json")
			w.WriteHeader(problem.Status)
			_ = json.MarshalWrite(w, problem)
		}))))
		east.syncFrom(west, "web")
		east.wantCopies(2*time.Minute, "")
		if got := requests.Load(); got > 20 {
			t.Errorf("got %d requests in two minutes, want at most 20", got)
		}
		west.handler.Store(working)
		east.wantCopies(13*time.Second, "a.west")
	})
}

func TestNothingIsWrittenWithoutTheLocalCluster(t *testing.T) {
	withSites(t, func(w *world, east, west *site) {
		west.register("a")
		p := east.syncFrom(west, "web")
		east.wantCopies(moment, "a.west")
		p.toLocal.set(refusing)
		east.register("a")
		west.register("b")
		east.wantCopies(time.Minute, "a.west")
		p.toLocal.set(up)
		east.wantCopies(2*time.Second, "")
		w.wantLog("action=register", 1)
	})
}

func TestWatchThatHangsDelaysAFailoverOnlyUntilTheNextOne(t *testing.T) {
	withSites(t, func(_ *world, east, west *site) {
		east.register("a")
		west.register("a")
		p := east.syncFrom(west, "web")
		east.wantCopies(5*time.Second, "")
		p.toLocal.set(dropping)
		p.toLocal.set(up)
		east.deregister("a")
		east.wantCopies(15*time.Second, "a.west")
	})
}

// Such a node still serves watches, and sends no changes.
func TestWatchLeavesANodeThatIsBehind(t *testing.T) {
	withSites(t, func(_ *world, east, west *site) {
		follower := west.addFollower()
		west.register("a")

		// The watch begins at the follower, and stays there when the leader responds again.
		leader := west.handler.Swap(new(http.Handler(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
			panic(http.ErrAbortHandler)
		}))))
		east.syncFrom(west, "web")
		east.wantCopies(time.Second, "a.west")
		west.handler.Store(leader)
		east.wantCopies(2*time.Minute, "a.west")

		follower.Pause()
		west.register("b")
		east.wantCopies(30*time.Second, "a.west b.west")
		east.wantCopies(time.Minute, "a.west b.west")
		east.wantLog("action=deregister", 0)
	})
}

func TestEmptyClusterInPlaceOfTheOtherOneRemovesTheCopies(t *testing.T) {
	withSites(t, func(_ *world, east, west *site) {
		west.register("a")
		east.syncFrom(west, "web")
		east.wantCopies(moment, "a.west")
		west.rebuild()
		east.wantCopies(time.Minute, "")
		west.register("b")
		east.wantCopies(moment, "b.west")
	})
}

func TestSinceOutlastsTheCopiesAndTheSync(t *testing.T) {
	withSites(t, func(_ *world, east, west *site) {
		wantSince := func(want time.Time) {
			t.Helper()
			list, err := apiclient.Do(east.Context(), east.client, apiclient.ListServices(apiclient.Query{}))
			east.must(nil, err)
			sites := []api.SiteSummary{{Site: "west", Healthy: 1, Since: registry.TimeOf(want.Truncate(time.Second))}}
			if diff := cmp.Diff(sites, list.Body.Services[0].ServedFrom); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		}
		began := time.Now()
		west.register("a")
		p := east.syncFrom(west, "web")
		east.wantCopies(time.Minute, "a.west")
		p.kill()
		west.register("b")
		west.deregister("a")
		p.restart()
		east.wantCopies(time.Minute, "b.west")
		wantSince(began)

		east.register("a")
		east.wantCopies(time.Minute, "")
		began = time.Now()
		east.deregister("a")
		east.wantCopies(time.Minute, "b.west")
		wantSince(began)
	})
}

func TestProblemsShowBeforeAFailover(t *testing.T) {
	withSites(t, func(w *world, east, west *site) {
		east.register("a")
		onLoopback := west.instance("a")
		onLoopback.Address = "127.0.0.1"
		west.put(onLoopback)
		p := east.syncFrom(west, "web")
		east.wantCopies(time.Minute, "")
		w.wantLog("loopback address", 1)
		w.wantLog("cannot fail over", 1)
		if refused := p.metric("muster_sync_refused_entries"); refused != 1 {
			t.Errorf("got %v refused entries, want 1", refused)
		}
		east.deregister("a")
		east.wantCopies(time.Minute, "")
	})
}

func TestOriginalThatBecomesInvalidKeepsItsCopyDuringAFailover(t *testing.T) {
	for name, end := range map[string]func(east, west *site){
		"the failover ends":  func(east, _ *site) { east.register("a") },
		"the original stops": func(_, west *site) { west.deregister("a") },
		"the original moves to loopback": func(_, west *site) {
			west.put(registry.Instance{Service: "web", ID: "a", Address: "127.0.0.1", Port: 80})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSites(t, func(w *world, east, west *site) {
				west.register("a")
				east.syncFrom(west, "web")
				east.wantCopies(time.Minute, "a.west")

				tooLarge := west.instance("a")
				tooLarge.Metadata = map[string]string{}
				for n := range 63 {
					tooLarge.Metadata[fmt.Sprint("key", n)] = ""
				}
				west.put(tooLarge)
				east.wantCopies(time.Minute, "a.west")
				w.wantLog("entry not synced", 1)

				end(east, west)
				east.wantCopies(time.Second, "")
			})
		})
	}
}

func TestClusterIsNotItsOwnSource(t *testing.T) {
	withSites(t, func(w *world, east, _ *site) {
		east.register("a")
		east.syncFrom(east, "web")
		east.wantCopies(moment, "")
		east.deregister("a")
		east.wantCopies(time.Minute, "")
		w.wantLog("the same cluster", 1)
		w.wantLog("instance changed", 0)
	})
}
