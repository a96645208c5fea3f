//go:build !race

package dashboard

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

func TestServicesChangeWithoutReload(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	node := startNode(t)
	b.open(node)
	b.await("h1", `^Nothing is registered yet\.$`)
	b.await("header", `Cluster dc1 · \w{6} Live from n1 \?$`) // An insecure cluster has no user.
	b.await("#curl code", "^curl '?http")
	b.inspect("state-empty")

	const name = "team/payments"
	register(t, node, instances(name, 2)...)
	b.await("h1", `^team/payments is working\.$`)
	markup := `<img src=x onerror="alert(1)">` + strings.Repeat("W", 200)
	report(t, node, name, "t1", registry.Unhealthy, markup)
	b.await("h1", `^team/payments is degraded\.$`)
	b.await(".degraded", "1 of 2.* t1 is reported as unhealthy")
	b.await(".event.k-unhealthy", `t1 became unhealthy \(<img src=x`)
	b.await(".chart .k-unhealthy", "")
	b.await("#since-yesterday", "^Since yesterday: 1 ")
	b.await("#announcement", "degraded")

	b.click(".degraded a")
	b.await(".unhealthy .output", `^<img src=x`)
	b.await(".unhealthy .now", "^unhealthy .*, receiving no traffic")
	b.inspect("state-long-text")
	report(t, node, name, "t1", registry.Unhealthy, "another reason") // causes no event
	b.await(".unhealthy .output", "^another reason$")
	send(t, http.MethodDelete, instanceURL(node, name, "t1"), "")
	b.await("h1", "1 of 1 instance available")
	b.openEvent("t1 stopped")
	b.await(".feed [open]", `By 127\.0\.0\.1`)
	register(t, node, instances(name, 1)...)
	send(t, http.MethodDelete, instanceURL(node, name, "t1")+"?exit_status=3", "")
	b.await(".event.k-crash", "t1 crashed with status 3")

	// A service whose last lease has expired disappears from the registry. The page must not look healthy then.
	last := instances(name, 2)[1]
	last.Lease = &registry.Lease{
		TTL: registry.Duration(time.Second), DeregisterAfter: registry.Duration(time.Second),
	}
	register(t, node, last)
	b.await("h1", "^team/payments is down, no instances$")
	b.show("services")
	b.await("h1", `^team/payments is down\.$`)
	b.await(".down", "^team/payments 0 of 0 .*t2, was removed because it stopped sending heartbeats")
}

func TestOldDataDoesNotLookHealthy(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	payments := instances("payments", 2)
	register(t, node, payments[0])
	snapshot, err := testcluster.Do(t.Context(), http.MethodGet, node+"/v1/cluster/snapshot", "")
	if err != nil {
		t.Fatal(err)
	}
	send(t, http.MethodPost, node+"/v1/heartbeats",
		`{"calls": [{"from": "web", "to": "payments", "period": "1m", "count": 60}]}`)
	report(t, node, "payments", "p1", registry.Unhealthy, "")
	b.open(node + "/ui/#/calls")
	b.await("h1", `^payments is down\.$`)
	b.show("calls/web")
	b.await("h1", `It calls payments, which is down\.$`)
	b.await(".calls:has(a) tbody", `0%$`) // The report has no latency.
	b.show("calls/payments")
	b.await("h1", `^payments is down\.$`)

	register(t, node, payments[1])
	b.show("services/payments")
	b.await(".event p", `^payments 2\.8\.0: p1 became unhealthy payments 2\.8\.0 started on 2 machines$`)
	restore, err := http.NewRequestWithContext(t.Context(), http.MethodPut, node+"/v1/cluster/snapshot",
		bytes.NewReader(snapshot.Body))
	if err != nil {
		t.Fatal(err)
	}
	restore.Header.Set("Content-Type", "application/octet-stream")
	if r, err := testcluster.Send(restore); err != nil || r.Status != http.StatusOK {
		t.Fatalf("restore: %v, %s, want status 200", err, r.Body)
	}
	b.await(".feed", "p2 disappeared when a backup")

	// The user returns to the tab, and the new watch gets no response.
	b.show("services")
	b.await("h1", "^payments is working")
	eval[bool](b, "fetch = () => new Promise(() => {}), document.dispatchEvent(new Event('visibilitychange'))")
	b.await("h1", "^payments was working")
}

func TestRemovedInstanceKeepsItsRowWhileTheTableIsInUse(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	all := instances("payments", 3)
	all[1].ID, all[1].Zone = strings.Repeat("i", 100), strings.Repeat("z", 100)
	all[1].Address = "2001:db8:85a3:1234:5678:8a2e:370:7334"
	register(t, node, all...)
	b.open(node + "/ui/#/services/payments")
	b.click(`[aria-label^="Maintenance for iii"]`)
	send(t, http.MethodDelete, instanceURL(node, "payments", "p1"), "")
	b.await(".gone", "^p1 is no longer registered")
	b.inspect("state-long-names")

	// The form ends with its instance.
	send(t, http.MethodDelete, instanceURL(node, "payments", all[1].ID), "")
	b.await(".group, .gone, .confirm", `^Version 2\.8\.0 1 of 1 available$`)
}

func TestOutageIsExplained(t *testing.T) {
	b := newBrowser(t)
	node := startCluster(t).Nodes[1].HTTP
	fail := registerShop(t, node)
	b.open(node)
	b.await("h1", `^All 48 services are working\.$`)
	b.await(".lead", "^287 instances available")
	b.inspect("state-all-healthy")
	b.show("calls")
	b.await("h1", "^No calls were reported in the last")

	reportShopCalls(t, node)
	fail()
	send(t, http.MethodPut, instanceURL(node, "payments", "p9")+"/maintenance",
		`{"enabled": true, "reason": "kernel update"}`)
	send(t, http.MethodPut, instanceURL(node, "timetable", "t2")+"/maintenance",
		`{"enabled": true, "reason": "schema change"}`)

	b.click(`.map [data-name="checkout"]`)
	b.await("h1",
		`^0\.9% of calls to checkout are failing\. Its calls to refunds \(100%\) and payments \(2\.1%\) are failing\.$`)
	b.inspect("calls")
	b.press("j" + kb.ArrowRight + kb.ArrowRight)
	b.await(":focus", "^ledger$")
	b.press(kb.Enter)
	b.await(".focus h2", "^payments$")

	b.show("services")
	b.await("h1", `^refunds is down\. 5 services are degraded\.$`)
	b.await(".lead", `^All 7 instances at 127\.2\.0\.31 have failed.*Check that machine first\.$`)
	b.await(".services", "[23] instances are unresponsive but kept.* Working 1 timetable .* schema change")
	b.await(".feed", `7 instances at 127\.2\.0\.31 became unhealthy`)
	b.inspect("overview")
	b.click(".lead button")
	b.await(".tools .count", "^5 services$")

	b.show("services/payments")
	b.await("h1", `^payments is degraded, 6 of 9 instances available$`)
	b.await(".lead",
		`^Degraded: 2\.1% of calls failing; 2 instances are refusing connections at 127\.2\.0\.31; p9 in maintenance`)
	b.await(".lead", `Check ledger\.$`)
	b.await(".instances [data-step]", "^p5 p8 p3 p9 p1 p2 p4 p6 p7$")
	b.await(".group", `^Version 2\.8\.0 5 of 8 available Version 2\.9\.0-rc1 1 of 1 available$`)
	b.await(".relations", `^Called by booking and checkout\. Calls .* No clients are watching this service\.$`)
	b.openEvent("2 instances failed a health check")
	b.await(".feed [open]", `Instances p5 at 127\.2\.0\.31 p8 at 127\.2\.0\.31 Seen by n`)
	b.inspect("service")

	b.show("services/refunds")
	b.await(".lead", `Until then, every call from admin and checkout will fail\.$`)
	b.await(".feed", `refunds 2\.8\.0: 2 instances failed a health check`)
	b.inspect("state-all-unhealthy")

	b.show("services/gate-scanner")
	b.await(".warning .output", "kept in rotation because a network problem is suspected")
	b.await(".feed", "stopped responding")
	b.inspect("state-kept")
}

func TestKeyboard(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, slices.Concat(instances("ledger", 2), instances("payments", 3), instances("web", 1))...)
	b.open(node)
	b.await("h1", "^All 3 services")

	b.press("/pay")
	b.await(".services [data-step]", "^payments$")
	b.press(kb.Escape + "jjjk" + kb.Enter)
	b.await("h1", "^payments is working, all 3 instances available$")
	b.press("j" + kb.Enter)
	b.await(".details", "muster why payments p1")

	b.press(kb.Tab + kb.Enter)
	b.await(".confirm", "No other instance in eu-1a is available")
	b.press("kernel")
	report(t, node, "payments", "p3", registry.Unhealthy, "") // must not disturb the input
	b.await("h1", "2 of 3")
	b.press(" update")
	b.inspect("state-maintenance")
	b.press(kb.Enter)
	b.await(".maintenance .output", "^kernel update$")
	b.await(".switch[aria-checked=true]:focus", "")
	b.await(".instances [data-step]", "^p1 p2 p3$")
	b.press(kb.Enter)
	b.await(".event", "p1 left maintenance")

	eval[bool](b, "history.back(), true")
	b.await(".services :focus", "^payments$")

	// Under one heading, rows keep their place while the focus is in the table.
	report(t, node, "ledger", "l1", registry.Unhealthy, "")
	b.await(".degraded [data-step]", "^payments ledger$")
	b.await(".services :focus", "^payments$")
	b.press(kb.Escape)
	b.await(".services [data-step]", "^ledger payments web$")

	b.press("?")
	b.await("dialog[open]", "Single-letter")
	b.inspect("help")
	b.click("#single")
	b.press(kb.Escape + "j" + kb.ArrowDown)
	b.await(":focus", "^ledger$")
}

func TestLargeServiceListsOnlyTrouble(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	units := instances("units", 10_000)
	for n := range 27 {
		units[len(units)-1-7*n].Lease = &registry.Lease{
			TTL: registry.Duration(time.Second), DeregisterAfter: registry.Duration(time.Hour),
		}
	}
	register(t, node, units...)
	b.open(node + "/ui/#/services/units")
	b.await("h1", "^units is degraded, 9,973 of 10,000 instances available$")
	b.await(".instances [data-step]", `^(u\d+ ?){15}$`)
	b.await(".feed", "27 instances stopped sending heartbeats")
	b.inspect("state-10000-instances")
	b.click(".rest button")
	b.await(".instances [data-step]", `^(u\d+ ?){27}$`)
	b.press("/u4711")
	b.await(".instances [data-step]", "^u4711$")
}

// A proxy with its own access control refuses some requests to an insecure node, and serves the node under a prefix.
func TestNoPermission(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, slices.Concat(instances("fares", 2), instances("payments", 2))...)
	target, err := url.Parse(node)
	if err != nil {
		t.Fatal(err)
	}
	respondWith := func(status int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { http.Error(w, body, status) }
	}
	mux := http.NewServeMux()
	mux.Handle("GET /muster/", http.StripPrefix("/muster", httputil.NewSingleHostReverseProxy(target)))
	mux.Handle("GET /muster/v1/me",
		respondWith(http.StatusOK, `{"name": "ana", "permissions": {"read": ["fare*"], "write": ["fares"]}}`))
	mux.Handle("GET /muster/v1/calls", respondWith(http.StatusForbidden, `{"code": "forbidden"}`))
	mux.Handle("GET /muster/v1/conditions", respondWith(http.StatusForbidden, `{"code": "forbidden"}`))
	mux.Handle("PUT /", respondWith(http.StatusForbidden, `{"code": "forbidden", "detail": "the token has expired"}`))
	proxy := httptest.NewServer(mux)
	defer proxy.Close()
	defer proxy.Config.Close() // ends the watch

	b.open(proxy.URL + "/muster/ui#/services/payments")
	b.await("main",
		`^You do not have permission to view payments\..*ana needs the read permission for service payments`)
	b.inspect("state-no-permission")

	b.show("services/fares")
	b.click(".switch")
	b.press(kb.Enter)
	b.await("[role=alert]", "the token has expired")
	b.await("h1", "all 2 instances available")

	// Without the conditions, the page can't know that the services are working.
	b.show("services")
	b.await(".caution", "^The conditions .* could not be loaded.* The latest call statistics could not be loaded")
	b.await("h1", `^The condition of fares and payments is unknown\.$`)
}

func TestInstancesOfConsulsAPIAreShown(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	send(t, "PUT", node+"/v1/agent/service/register",
		`{"Name": "web", "Port": 80, "Check": {"TTL": "1h", "Status": "passing"}}`)
	b.open(node)
	b.await("h1", `^web is working\.$`)
	send(t, "PUT", node+"/v1/agent/check/register", `{"Name": "disk", "TTL": "1h"}`)
	b.await("h1", `^web is down\.`)
	b.await("main", "is on a host with a failing check")
	b.show("services/web")
	b.await(".unhealthy .output", "^host check disk is not passing")
	b.await(".lead", `^Down since \S+ web:127\.0\.0\.1 is on a host`)
	b.click(`[data-step="web:127.0.0.1"]`)
	b.await("main", "unhealthy after 1h without a report")
	b.inspect("state-consul")
	send(t, "PUT", node+"/v1/agent/maintenance?enable=true&reason=kernel", "")
	send(t, "PUT", node+"/v1/agent/service/register", `{"Name": "OrderApi", "Port": 81}`)
	b.show("services/ORDERAPI")
	b.await("h1", "^OrderApi is in maintenance, 0 of 1")
	b.await(".maintenance .output", "^inherited from host 127.0.0.1: kernel")
	b.inspect("state-host-maintenance")
}
