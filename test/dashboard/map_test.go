//go:build !race

package dashboard

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp/kb"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// Each line has a caller, and the services that it calls with the calls per second and, optionally, the percentage that
// fails.
const (
	smallShop = `web checkout:120 catalog:340
		checkout payments:45 inventory:90
		catalog inventory:150
		payments ledger:40:6`

	largeShop = `web checkout:300 search:420 accounts:120 journey-planner:380 media:90 chat:8
		mobile-api checkout:410 journey-planner:640 accounts:150 tickets:220
		kiosk-api checkout:22 journey-planner:30
		partner-api booking:30 journey-planner:70
		admin refunds:1 reports:1 accounts:2
		gate-api gate-scanner:140:6 tickets:130
		cron scheduler:1
		scheduler jobs:4
		jobs reports:1 invoices:3 jobs:1
		checkout payments:100 basket:780 fares:700 booking:90 loyalty:90
		basket vouchers:40 fares:200
		booking seat-map:110 tickets:90 catering:12 notifications:80
		payments ledger:95:4 fraud:96 currency:40 checkout:5
		refunds payments:1 notifications:1
		ledger audit:95
		invoices tax:3 ledger:3
		reports warehouse:2
		fares fare-rules:600 tax:100 currency:150
		journey-planner timetable:900 realtime:500 stations:300 fares:320
		search stations:260 recommendations:100
		realtime delays:200 events-intake:60
		stations geo:120
		accounts identity:250 loyalty:30
		identity sessions:240 feature-flags:20
		tickets barcodes:160
		notifications email:50 sms:10 push:30
		fraud accounts:4`
)

// reportPairs reports a minute of calls in the format of smallShop, and returns the names in it.
// The instance p1 of payments fails.
func reportPairs(t *testing.T, node, pairs string) map[string]bool {
	t.Helper()
	names := map[string]bool{}
	var request api.HeartbeatRequest
	for line := range strings.Lines(pairs) {
		fields := strings.Fields(line)
		for _, field := range fields[1:] {
			to, figures, _ := strings.Cut(field, ":")
			var rate, percent uint64
			if _, err := fmt.Sscanf(figures+":0", "%d:%d", &rate, &percent); err != nil {
				t.Fatal(err)
			}
			count, latency := 60*rate, time.Second/time.Duration(rate)
			r := api.CallReport{
				From: fields[0], To: to, Period: registry.Duration(time.Minute), Count: count,
				Failed:    count * percent / 100,
				Latencies: []api.LatencyBucket{{UpTo: registry.Duration(latency), Count: count}},
			}
			if to == "payments" {
				r.Instances = []api.InstanceFailures{{ID: "p1", FailedTries: 5, Cause: "status 503", Failing: true}}
			}
			request.Calls = append(request.Calls, r)
			names[r.From], names[r.To] = true, true
		}
	}
	send(t, http.MethodPost, node+"/v1/heartbeats", encode(t, request))
	return names
}

// pollCalls saves the wait for the next poll.
func (b *browser) pollCalls() {
	b.t.Helper()
	eval[int](b, "import('./state.js').then(state => state.pollCalls().due = 0)")
	eval[bool](b, "dispatchEvent(new Event('redraw'))")
}

func TestMap(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, append(instances("payments", 4), instances("idle", 1)...)...)
	long := strings.Repeat("x", 63)
	reportPairs(t, node, "web payments:90\npayments constructor:50:10 payments:1\nconstructor web:1 "+long+":5")
	b.open(node + "/ui/#/calls")
	b.await("h1", `^constructor is down\. payments is degraded\.$`)
	b.await(".caution", `^Recently failed tries: p1 of payments \(status 503\)\.$`)
	b.await(".map b", "^web payments constructor "+long+"$")
	b.await(".map .box.degraded", "^payments degraded$")
	b.await(".map .box.down", "^constructor down, 10% fail$")
	b.await(".unconnected a", "^idle$")
	b.inspect("map-special-cases")
	const red = `[...document.querySelectorAll('.arrow.bad')].map(e => e.textContent.split(':')[0]).join()`
	if got, want := eval[string](b, red), "payments → constructor"; got != want {
		t.Errorf("the red arrows are %q, want %q", got, want)
	}

	// Other rates and a new pair start no layout.
	eval[bool](b, "window.RealWorker = Worker, Worker = function() { throw new Error('a new layout') }, true")
	reportPairs(t, node, "constructor web:900\nweb "+long+":1")
	b.pollCalls()
	b.await(".arrow:nth-child(6)", "")

	b.press("jj")
	b.await(".map .active b", "^web payments constructor$")
	b.press(kb.Enter)
	b.await("h1", `^payments is degraded\. Its calls to constructor \(10%\) are failing\.$`)
	b.click(".tools a")
	b.await(".map :focus b", "^payments$")

	eval[bool](b, "Worker = RealWorker, true")
	reportPairs(t, node, "web idle:1")
	b.pollCalls()
	b.await(".map b", "idle")

	var many strings.Builder
	for n := range 76 {
		fmt.Fprintf(&many, "web s%d:1\n", n)
	}
	reportPairs(t, node, many.String())
	b.pollCalls()
	b.await(".lead", `^The service map is unavailable\. It would contain 81 services and 83 arrows\.`)
	b.await(".focus h2", "^payments$")
}

func TestMapShowsEncryptedAndRefusedCalls(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, append(instances("payments", 4), instances("ledger", 2)...)...)
	send(t, http.MethodPut, node+"/v1/policies/payments", `{"access": {"allow": ["shop"]}}`)
	send(t, http.MethodPut, node+"/v1/policies/ledger", `{"access": {"allow": ["payments"], "enforce": true}}`)
	send(t, http.MethodPost, node+"/v1/heartbeats", `{"calls": [
		{"from": "web", "to": "shop", "period": "1m", "count": 6000},
		{"from": "shop", "to": "payments", "period": "1m", "count": 6000, "identity": "shop", "encrypted": true},
		{"from": "cron", "to": "payments", "period": "1m", "count": 60},
		{"from": "payments", "to": "ledger", "period": "1m", "count": 600, "identity": "payments", "encrypted": true},
		{"from": "reports", "to": "ledger", "period": "1m", "count": 60, "failed": 60, "identity": "reports"}]}`)
	b.open(node + "/ui/#/calls")
	b.await(".map-legend", "Encrypted.*Would be refused.*Refused")
	b.inspect("map-mutual-tls")
	for selector, want := range map[string]string{
		".lock": "payments → ledger,shop → payments", ".would_be_refused .cross": "cron → payments",
		".refused .cross": "reports → ledger",
	} {
		const pairs = `[...document.querySelectorAll('.map %s')].map(e => ` +
			`e.parentNode.textContent.split(':')[0]).sort().join()`
		if got := eval[string](b, pairs, selector); got != want {
			t.Errorf("%s: got %q, want %q", selector, got, want)
		}
	}
}

func TestScreenshotsOfTheMap(t *testing.T) {
	if os.Getenv("MUSTER_SCREENSHOTS") == "" {
		t.Skip("only takes screenshots; run scripts/long.sh dashboard")
	}
	b := newBrowser(t)
	for _, pairs := range []string{smallShop, largeShop} {
		node := startNode(t)
		names := reportPairs(t, node, pairs)
		for name := range names {
			if name != "cron" {
				register(t, node, instances(name, 3)...)
			}
		}
		b.open(node + "/ui/#/calls")
		b.await(".map", "payments")
		b.inspect(fmt.Sprint("map-", len(names)))
	}
}

func TestSearchOfTheCallsPage(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, instances("idle", 1)...)
	reportPairs(t, node, smallShop)
	b.open(node + "/ui/#/calls")
	for text, want := range map[string]string{"Payments": "payments", " LEDG ": "ledger", "idle": "idle"} {
		b.focus("#search")
		b.press(text + kb.Enter)
		b.await(".focus h2", "^"+want+"$")
	}
	b.focus("#search")
	b.press("nothing" + kb.Enter)
	b.await(".tools [role=status]", `^No matching services\.$`)
}
