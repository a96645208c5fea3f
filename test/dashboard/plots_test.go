//go:build !race

package dashboard

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
)

// reportSteadyCalls reports calls at a rate per second, which took 100 ms each.
func reportSteadyCalls(t *testing.T, node, from, to string, period time.Duration, rate, failedPercent uint64) {
	t.Helper()
	count := rate * uint64(period.Seconds())
	reportCalls(t, node, api.CallReport{
		From: from, To: to, Period: registry.Duration(period), Count: count, Failed: count * failedPercent / 100,
		Latencies: []api.LatencyBucket{{UpTo: registry.Duration(100 * time.Millisecond), Count: count}},
	})
}

func TestPlotsShowCallsAndStatusChanges(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, slices.Concat(instances("payments", 3), instances("web", 2))...)
	b.open(node)
	b.await(".services", `payments 3 of 3 .*No incoming calls were reported\.`)
	reportSteadyCalls(t, node, "web", "payments", 3*time.Minute, 20, 5)
	report(t, node, "payments", "p2", registry.Unhealthy, "")
	b.await(".failing .measure", `^\d+/s 5% 100 ms$`)
	b.await(".failing .measure .change.unhealthy", "")
	b.await(".no-calls", `^No incoming calls were reported\. It calls payments\.$`)
	b.inspect("plots-overview")

	b.click(".failing a")
	b.await(".plots", `^Calls since .* Calls per second \d+/s last 60 s .* Failed calls 5% .* Latency, p99 100 ms `)
	b.await(".plot .change.unhealthy", "")
	b.inspect("plots-service")

	b.focus("[role=slider]")
	b.press(kb.ArrowLeft)
	b.await(".plots", `Calls per second 20/s at .* Failed calls 5% at .* Latency, p99 100 ms at `)
	b.press(kb.Home + strings.Repeat(kb.ArrowRight, 2))
	b.await(`[aria-valuetext*="Calls per second: 20/s; Failed calls: 5%; Latency, p99: 100 ms"]`, "")
	b.press(kb.End)
	b.await(".plots", `Calls per second – .* no report\.`)
	const readout = "new Promise(requestAnimationFrame).then(() => document.querySelector('.plots > p').innerText)"
	for steps := 0; !strings.Contains(eval[string](b, readout), "p2 unhealthy"); steps++ {
		if steps == 30 {
			t.Fatal("no step names the status change")
		}
		b.press(kb.ArrowLeft)
	}

	early := eval[[]float64](b,
		"(r => [r.x + r.width / 4, r.y + 10])(document.querySelector('.plot').getBoundingClientRect())")
	run(b, chromedp.MouseEvent("mouseMoved", early[0], early[1]))
	b.await(".plots", `Calls per second 20/s at \d`)
	b.inspect("plots-cursor")
}

// The test moves the clock of the browser, and responds to the requests for series.
func TestPageKeepsPointsForHalfAnHour(t *testing.T) {
	b := newBrowser(t)
	b.open(startNode(t) + "/ui/style.css") // The page itself would send other requests.
	got := eval[[]string](b, `import('./state.js').then(async ({pointsOf, pollSeries}) => {
		const start = Date.now(), results = [];
		const point = (minute, count) =>
			({time: new Date(start + minute * 60_000), count, rate: count, failed: 0, p99: '0s'});
		const responses = [[2, point(0, 5), point(1, 5)], [3, point(0, 2), point(1, 7), point(2, 1)], [10], [31], [40]];
		for (const [minute, ...points] of responses) {
			Date.now = () => start + minute * 60_000;
			fetch = async () => new Response(JSON.stringify({step: '10s', services: {web: points}}));
			const series = pollSeries(['web', 'other-' + minute]);
			while (series.due === Infinity) await new Promise(requestAnimationFrame);
			results.push(pointsOf('web').map(p => p.rate).join());
		}
		return results;
	})`)
	if want := []string{"5,5", "5,7,1", "5,7,1", "7,1", ""}; !slices.Equal(got, want) {
		t.Errorf("the page had the rates %q, want %q", got, want)
	}
}

func TestOnlyFewServicesHavePlots(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	for n := range uint64(30) {
		name := fmt.Sprint("service-", n)
		register(t, node, instances(name, int(1+n*n%26))...)
		reportSteadyCalls(t, node, "web", name, 5*time.Minute, 1+n*n*20, n%7/6)
	}
	b.open(node)
	b.await(".services [data-step]", `^(service-\d+ ?){30}$`)
	b.await(`.measure [aria-label="peak 16,821/s"]`, "")
	b.inspect("plots-30-services")
	b.click("th.measure button")
	b.await(".services [data-step]", `^service-29 service-28 `)
	register(t, node, instances("another", 1)...)
	b.await(".plain-list", "another")
}

func TestPlotsCountOnlyReadableCallers(t *testing.T) {
	b := newBrowser(t)
	node := startSecureNode(t)
	reportSteadyCalls(t, node.operator, "fares-web", "fares", 5*time.Minute, 3, 0)
	reportSteadyCalls(t, node.operator, "payments", "fares", 5*time.Minute, 50, 0)
	b.open(node.url)
	b.signIn(node.createToken("team", auth.Permissions{Read: auth.Patterns{"fare*"}}).Secret)
	b.await(`.measure [aria-label="peak 3/s"]`, "")
	b.show("services/fares")
	b.focus("[role=slider]")
	b.press(kb.ArrowLeft)
	b.await(".plots", `Your token has read access only to fare\*\..* Calls per second 3/s`)
}
