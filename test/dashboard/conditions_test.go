//go:build !race

package dashboard

import (
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

func TestCrashedServiceStaysDownAndAStoppedOneGoes(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, slices.Concat(instances("batch", 1), instances("payments", 1), instances("web", 2))...)
	b.open(node)
	b.await("h1", `^All 3 services are working\.$`)

	headlines := b.record("h1")
	send(t, http.MethodDelete, instanceURL(node, "payments", "p1")+"?exit_signal=SIGKILL", "")
	b.await(".services .down", "^payments 0 of 0 .* its last instance, p1, crashed with SIGKILL$")
	send(t, http.MethodDelete, instanceURL(node, "batch", "b1"), "")
	b.await(".services [data-step]", "^payments web$")
	headlines.expectOnly(`^(All 3 services are working\.|payments is down\.|The condition of .* is unknown\.| )+$`)
	b.await("h1, .lead", `^payments is down\. Check payments first: .* \(since \d\d:\d\d\)\.$`)
	b.inspect("crashed-overview")

	b.click(".down a")
	b.await("h1, .lead", `^payments is down, no instances Down since .* crashed with SIGKILL\. Restore an instance`)
	b.await(".feed", "crashed with SIGKILL")
	b.inspect("crashed-service")
	register(t, node, instances("payments", 1)...)
	b.await("h1", "^payments is working, 1 of 1 instance available$")
	b.show("services/batch")
	b.await("h1", "not found")
}

func TestOnlyAServiceWhollyInMaintenanceCountsAsThat(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, slices.Concat(instances("ledger", 1), instances("payments", 2))...)
	send(t, http.MethodPut, instanceURL(node, "ledger", "l1")+"/maintenance", `{"enabled": true}`)
	send(t, http.MethodPut, instanceURL(node, "payments", "p1")+"/maintenance", `{"enabled": true}`)
	reportPairs(t, node, "web ledger:1")
	b.open(node)
	b.await("h1", `^payments is working\. ledger is in maintenance\.$`)
	b.await(".tabs", "^All 2 Down 0 Degraded 0 Unknown 0 In maintenance 1 Working 1$")
	b.await(".working .why", "^p1 in maintenance$")
	b.show("calls")
	b.await(".map .box.maintenance", "^ledger in maintenance$")
}

func TestRejectedInstanceIsNotAvailable(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, instances("payments", 1)...)
	enableRollouts(t, node, "payments", "1h")
	startVersion(t, node, "payments", "2.9.0", "p2")
	send(t, http.MethodPost, node+"/v1/rollouts/payments/abort", `{"version": "2.9.0"}`)
	b.open(node)
	b.await(".services .available", "^1 of 2$")
	b.await(".strip:has(.m-healthy + .m-unknown)", "")

	b.show("services/payments")
	b.await("h1", "^payments is working, 1 of 2 instances available$")
	b.await(".idle:not(:has(.m-healthy)) .now", "^no traffic because its version was rejected$")
	b.click(`[aria-label="Maintenance for p1"]`)
	b.await("#effect .error", `^This is the last available instance\. Only a rejected version would remain \(2\.9\.0\)`)
	b.inspect("rejected-instance")
	b.click(".confirm .main")
	b.await("h1, .lead", "^payments is degraded, .* all traffic is going to a rejected version")
}

func TestMissingAnswerIsUnknown(t *testing.T) {
	node := startNode(t)
	register(t, node, instances("payments", 2)...)
	reportSteadyCalls(t, node, "web", "payments", 5*time.Minute, 20, 0)
	badGateway := func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) }
	for name, c := range map[string]struct {
		fail    http.HandlerFunc
		warning string
	}{
		"an older release": {http.NotFound, "Finish the upgrade"},
		"an error":         {badGateway, "502"},
		"no response":      {func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, "timed out"},
	} {
		t.Run(name, func(t *testing.T) {
			b := newBrowser(t)
			var works atomic.Bool
			respond := func(w http.ResponseWriter, r *http.Request, next http.Handler) {
				if !works.Load() {
					next = c.fail
				}
				next.ServeHTTP(w, r)
			}
			b.open(intercept(t, node, api.PathConditions, respond))
			headlines := b.record("h1")
			b.await(".caution", "^The conditions of the services could not be loaded.*"+c.warning)
			b.await(".tabs", "Unknown 1 In maintenance 0 Working 0$")
			b.show("calls")
			b.await(".map .box.unknown", "^payments unknown$")
			b.show("services/payments")
			b.click(".switch")
			b.await("#effect", "cannot tell")
			headlines.expectOnly("^$|unknown")

			works.Store(true)
			b.await("h1", "^payments is working")
			works.Store(false)
			b.await("h1, .lead", "^payments has an unknown condition.* last known condition: working")
		})
	}
}

func TestServiceThatIsNewerThanTheAnswerIsUnknown(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, slices.Concat(instances("ledger", 1), instances("payments", 1))...)
	var isSlow atomic.Bool
	b.open(intercept(t, node, api.PathConditions, func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if isSlow.Load() {
			time.Sleep(2 * time.Second)
		}
		next.ServeHTTP(w, r)
	}))
	b.await("h1", "^All 2 services are working")
	headlines := b.record("h1")

	isSlow.Store(true)
	broken := instances("web", 1)[0]
	broken.Checks = []registry.Check{{Type: registry.CheckTTL, TTL: registry.Duration(time.Hour)}}
	register(t, node, broken)
	send(t, http.MethodDelete, instanceURL(node, "ledger", "l1")+"?exit_status=1", "")
	b.await(".unknown .why", "has not reported")
	b.await("h1", "ledger.* down")
	headlines.expectOnly(`^All 2 services are working\.$|unknown|down`)
}

func TestChangesShowAtOnceAndNeverAsUnknown(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, instances("payments", 2)...)
	b.open(node)
	b.await("h1", "^payments is working")
	headlines := b.record("h1")

	const rounds = 10
	start := time.Now()
	for range rounds {
		report(t, node, "payments", "p1", registry.Unhealthy, "")
		b.await("h1", "^payments is degraded")
		report(t, node, "payments", "p1", registry.Healthy, "")
		b.await("h1", "^payments is working")
	}
	if each := time.Since(start) / (2 * rounds); each > 1500*time.Millisecond {
		t.Errorf("a change took %v to show, want it before the next poll after 2 s", each)
	}
	headlines.expectOnly(`^payments is (working|degraded)\.$`)
}

func TestLargeOverviewReadsNoCallsAndFewConditions(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	var all []registry.Instance
	for n := range 200 {
		all = append(all, instances(fmt.Sprint("service-", n), 2)...)
	}
	register(t, node, all...)
	b.open(node)
	b.await("h1", "^All 200 services are working")
	requests := func(path string) int {
		return eval[int](b, "performance.getEntriesByType('resource').filter(r => r.name.includes(%q)).length", path)
	}

	before, start := requests(api.PathConditions), time.Now()
	for n := range 60 {
		report(t, node, fmt.Sprint("service-", n), "s1", registry.Unhealthy, "")
		time.Sleep(50 * time.Millisecond)
	}
	b.await("h1", "^60 services are degraded")
	const burst = 20 // as in conditions.js; after that, there is one request a second
	if got, want := requests(api.PathConditions)-before, burst+int(time.Since(start).Seconds())+2; got > want {
		t.Errorf("the page has read the conditions %d times, want at most %d", got, want)
	}
	if got := requests(api.PathCalls); got > 0 {
		t.Errorf("the page has read the calls %d times, want 0", got)
	}
}
