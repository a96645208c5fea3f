//go:build !race

package dashboard

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

func TestServiceWhoseCallsFailIsNotHealthy(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	node := startNode(t)
	payments, ledger := instances("payments", 4), instances("ledger", 3)
	for n := range payments {
		payments[n].Tags = []string{"pci"}
	}
	payments[3].Tags, payments[3].Metadata["version"] = []string{"pci", "canary"}, "2.9.0"
	register(t, node, slices.Concat(payments, ledger, instances("orders", 3), instances("web", 2))...)
	const period = registry.Duration(3 * time.Minute)
	took := func(ms time.Duration, count uint64) []api.LatencyBucket {
		return []api.LatencyBucket{{UpTo: registry.Duration(ms * time.Millisecond), Count: count}}
	}
	// The window divides these reports. The counts are large, so that rounding does not change a share.
	reportCalls(t, node, api.CallReport{
		From: "orders", To: "payments", Period: period, Count: 9_000_000, Failed: 900_000, Retries: 1_000_000,
		Latencies: took(80, 9_000_000),
		Tries: []api.TryReport{
			{Version: "2.8.0", Result: api.ResultSuccess, Count: 7_900_000, Latencies: took(20, 7_900_000)},
			{Version: "2.8.0", Result: api.ResultClientError, Count: 200_000},
			{Version: "2.9.0", Result: api.ResultServerError, Count: 1_800_000, Latencies: took(80, 1_800_000)},
			{Version: "2.9.0", Result: api.ResultTimeout, Count: 100_000},
		},
		Instances: []api.InstanceFailures{{ID: "p4", FailedTries: 1_900_000, Cause: "status 500", Failing: true}},
	}, api.CallReport{ // These failures are too few.
		From: "web", To: "orders", Period: period, Count: 9000, Failed: 81, Latencies: took(120, 9000),
		Instances: []api.InstanceFailures{{ID: "o1", FailedTries: 81, Cause: "status 502"}},
	})
	b.open(node)
	b.await("h1, title", `^payments is degraded\. · Muster payments is degraded\.$`)
	b.await(".tabs", "Down 0 Degraded 1 Unknown 0 In maintenance 0 Working 3$")
	b.await(".services .failing", "^payments canary pci 4 of 4 .* 10% of calls failing; p4 is failing with status 500$")
	b.await(".caution", `^Recently failed tries: o1 of orders \(status 502\)\.$`)
	// The points fill the plot from 0 to 100%.
	b.await(`.failing .values[d^="M0 "][d$="H100"]`, "")
	b.inspect("failing-overview")

	b.click(".failing a")
	b.await("h1, .lead", "^payments is degraded, all 4 instances available Degraded: 10% of calls failing")
	b.await(".tries h2", `10% were retries\.$`)
	b.await("[aria-label=Result] td:last-child, [aria-label=Result] tbody th",
		"^success 79% status 5xx 18% status 4xx 2% timeout 1%$")
	b.await("[aria-label=Version] tbody", `^2\.8\.0 81% 0% \d+ ms 2\.9\.0 19% 100% \d+ ms$`)
	b.await(".instances tbody:has(.failing)",
		`^Version 2\.9\.0 1 of 1 available p4 \S+ eu-1a pci canary failing calls with status 500 100 none$`)
	b.inspect("failing-service")

	// Any client can report any text, and call a service that does not exist.
	markup := "<img/src=x>" + strings.Repeat("W", 50)
	for n := range 20 {
		ledger[0].Tags = append(ledger[0].Tags, fmt.Sprint(markup, n))
	}
	register(t, node, ledger[0])
	reportCalls(t, node, api.CallReport{
		From: "payments", To: "ledger", Period: period, Count: 600, Retries: 30,
		Tries:     []api.TryReport{{Version: markup, Result: api.ResultBroken, Count: 30}},
		Instances: []api.InstanceFailures{{ID: "l1", FailedTries: 30, Cause: markup, Failing: true}},
	}, api.CallReport{
		From: "web", To: "search", Period: period, Count: 60, Failed: 60,
		Tries: []api.TryReport{{Result: api.ResultNoInstance, Count: 60}},
	})
	b.show("services/ledger")
	b.await(".tries", "<img/src=x>W+ .* l1: <img/src=x>W+")
	b.await(".lead", `^Degraded: l1 is failing with <img`)
	b.await(".tags", `\+17$`)
	b.inspect("state-long-cause")
	b.show("services/search")
	b.await("main", "^search is down, no instances Down: 100% of calls failing; no instances .* no instance available")
	b.show("services")
	b.await("h1", `^search is down\. ledger and payments are degraded\.$`)
	b.inspect("state-all-failures")
}

func TestOnlyAllCallsAreAHundredPercent(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	for service, failed := range map[string]uint64{"ledger": 400, "payments": 999_600} {
		register(t, node, instances(service, 1)...)
		reportCalls(t, node, api.CallReport{
			From: "web", To: service, Period: registry.Duration(time.Minute), Count: 1_000_000, Failed: failed,
			Tries: []api.TryReport{
				{Result: api.ResultSuccess, Count: 1_000_000 - failed}, {Result: api.ResultServerError, Count: failed},
			},
		})
	}
	b.open(node)
	b.await(".services", `payments .* >99\.9% .* ledger .* <0\.1% `)
	b.show("services/ledger")
	b.await("[aria-label=Result] td:last-child", `^>99\.9% <0\.1%$`)
	b.show("calls/web")
	b.await("h1", `payments \(>99\.9%\)`)
}
