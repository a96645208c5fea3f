//go:build !race

package dashboard

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/chromedp/cdproto/page"
	"github.com/chromedp/chromedp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// paintTimer runs before the scripts of the page. painted resolves to the time after the first frame with a heading.
const paintTimer = `
	const painted = heading => new Promise(resolve => new MutationObserver((_, observer) => {
		if (!document.querySelector('h1')?.textContent.includes(heading)) return;
		observer.disconnect();
		requestAnimationFrame(() => resolve(performance.now()));
	}).observe(document, {subtree: true, childList: true, characterData: true}));

	const firstPaint = painted('All 5,000 services');

	async function update(status, heading) {
		const [start, end] = [performance.now(), painted(heading)];
		const headers = {'Content-Type': 'application/json'};
		await fetch('../v1/services/service-7/instances/s1/health',
			{method: 'PUT', headers, body: JSON.stringify({status})});
		return await end - start;
	}`

// BenchmarkOverview measures the page with 5,000 called services and 25,000 instances. The first paint lasts from the
// start of the navigation until the services are on the screen. An update lasts from sending a write until it is on the
// screen.
func BenchmarkOverview(b *testing.B) {
	tab := newBrowser(b)
	node := startCluster(b).Nodes[0].HTTP
	var all []registry.Instance
	var reports []api.CallReport
	for n := range 5000 {
		reports = append(reports, api.CallReport{
			From: "web", To: fmt.Sprint("service-", n), Period: registry.Duration(time.Minute), Count: 60,
		})
		all = append(all, instances(fmt.Sprint("service-", n), 5)...)
	}
	register(b, node, all...)
	script := page.AddScriptToEvaluateOnNewDocumentParams{Source: paintTimer}
	if _, err := chromedp.Call(tab.ctx, page.AddScriptToEvaluateOnNewDocument, script); err != nil {
		b.Fatal(err)
	}
	var paints, updates []float64
	for b.Loop() {
		for some := range slices.Chunk(reports, 100) {
			reportCalls(b, node, some...)
		}
		tab.open(node)
		paints = append(paints, eval[float64](tab, "firstPaint"))
		tab.await(".feed li", "")
		for range 5 {
			updates = append(updates,
				eval[float64](tab, "update('unhealthy', 'degraded')"),
				eval[float64](tab, "update('healthy', 'All 5,000 services')"))
		}
	}
	for name, times := range map[string][]float64{"first-paint": paints, "update": updates} {
		slices.Sort(times)
		b.ReportMetric(times[len(times)/2], name+"-median-ms")
		b.ReportMetric(times[len(times)-1], name+"-max-ms")
	}
	tab.inspect("state-5000-services")
}
