//go:build !race

package dashboard

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/musterhq/muster/registry"
)

func TestPageOfAServiceHasAnOrderAndRepeatsNothing(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	payments := instances("payments", 3)
	payments[0].ID = "" // becomes the address and the port
	payments[1].ID = "payments:" + payments[1].Address
	payments[2].ID = "x:" + payments[2].Address + "0"
	register(t, node, payments...)
	enableRollouts(t, node, "payments", "1h")
	startVersion(t, node, "payments", "2.9.0", "p4")
	send(t, http.MethodDelete, instanceURL(node, "payments", "p4"), "")
	// The last step of the plot has more failures than the last minute.
	reportSteadyCalls(t, node, "web", "payments", 3*time.Minute, 20, 5)
	reportSteadyCalls(t, node, "orders", "payments", 30*time.Second, 20, 50)
	b.open(node + "/ui/#/services/payments")

	b.await("h1, section h2, .group",
		`^payments is degraded, .* Rolling out 2\.9\.0 Calls since .* Version 2\.8\.0 .* Policy Clients$`)
	b.await(".instances .name", regexp.QuoteMeta(
		"127.1.0.40:8443 eu-1a payments:127.2.0.41 port 8443 eu-1b x:127.3.0.420 127.3.0.42:8443 eu-1c"))
	shares := eval[[]string](b,
		`['.lead', '.plots b.error'].map(s => document.querySelector(s).innerText.match(/\S+%%/)[0])`)
	if shares[0] != shares[1] {
		t.Errorf("the headline and the plot have the shares %q, want the same", shares)
	}
	b.inspect("service-order")
}

func TestTwentyHealthyServicesFitOnOneScreen(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	names := strings.Fields(`accounts audit basket booking checkout currency email fares feature-flags fraud identity
		invoices journey-planner ledger notifications payments recommendations search tickets web`)
	for n, name := range names {
		all := instances(name, 2+n%7)
		all[0].Tags = []string{"http", "pci", "stable", "team-shop"}[:1+n%4]
		register(t, node, all...)
		if name != "web" {
			reportSteadyCalls(t, node, "web", name, 5*time.Minute, uint64(1+7*n*n), 0)
		}
		if n%3 == 0 {
			enableRollouts(t, node, name, "1h")
			startVersion(t, node, name, "2.9.0", "canary")
		}
	}
	b.open(node)
	b.await("h1", `^All 20 services are working\.$`)
	b.await(".services [data-step]", `^(\S+ ){19}web$`)
	b.await(".no-calls", "It calls")
	b.await(".rollout-badge", "at 5%")
	b.await("#since-yesterday", "^Since yesterday")
	b.inspect("twenty-services")
	b.awaitOnScreen(".services tr")
}

func TestMapBeginsAtTheFailingServiceOnAPhone(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	reportPairs(t, node, smallShop)
	b.resize(phone)
	b.open(node + "/ui/#/calls")
	b.awaitOnScreen(`.map [data-name="ledger"]`)

	// New data does not undo the user's scrolling.
	eval[int](b, "document.querySelector('.map').scrollLeft = 0")
	b.pollCalls()
	b.awaitOnScreen(`.map [data-name="web"]`)
}

func TestTallMapBeginsAtTheFailingServiceOnAPhone(t *testing.T) {
	b := newBrowser(t)
	b.resize(phone)
	for _, failing := range []string{"s10", "s49"} { // One of them is at the bottom.
		var pairs strings.Builder
		for n := 10; n < 50; n++ {
			fmt.Fprintf(&pairs, " s%d:10", n)
		}
		node := startNode(t)
		reportPairs(t, node, "web"+strings.Replace(pairs.String(), failing+":10", failing+":10:50", 1))
		b.open(node + "/ui/#/calls")
		b.awaitOnScreen(fmt.Sprintf(".map [data-name=%q]", failing))
	}
}

func TestSimilarNamesAreShownInFull(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	for _, name := range []string{"notification-email", "notification-push", "notification-webhooks"} {
		register(t, node, instances(name, 24)...)
	}
	register(t, node, instances("recommendations", 2)...)
	report(t, node, "notification-email", "n1", registry.Unhealthy, "")
	reportPairs(t, node, `recommendations notification-email:50:5 notification-push:20
		notification-email notification-push:5
		storefront recommendations:80`)
	b.open(node)
	check := func(view, name, ready string) {
		t.Helper()
		b.show(view)
		b.await(ready, "notification-")
		b.inspect("names-" + name)
		for _, size := range []screen{laptop, smallPhone} {
			b.resize(size)
			const cut = `new Promise(requestAnimationFrame).then(() => [...document.querySelectorAll('main *')]
				.filter(e => e.textContent.includes('notification-') && e.scrollWidth > e.clientWidth)
				.filter(e => getComputedStyle(e).textOverflow === 'ellipsis').map(e => e.textContent))`
			if texts := eval[[]string](b, cut); len(texts) > 0 {
				t.Errorf("%s at %d px cuts %q", name, size.width, texts)
			}
		}
	}
	check("services", "plots", ".with-plots")
	check("services/notification-email", "service", "h1")
	check("calls", "map", ".map")
	check("calls/recommendations", "calls", ".graph")
	for n := range 30 {
		register(t, node, instances(fmt.Sprint("service-", n), 1)...)
		if n == 10 {
			check("services", "compact", ".compact")
		}
	}
	check("services", "list", ".services:not(.with-plots)")
}

func TestLabelsOfDefaultIDsDoNotOverlap(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	node := startNode(t)
	payments := instances("payments", 3)
	for n := range payments {
		payments[n].ID = "" // becomes the address and the port
	}
	register(t, node, payments...)
	reportSteadyCalls(t, node, "web", "payments", 5*time.Second, 20, 0)
	for _, i := range payments[:2] {
		time.Sleep(10 * time.Second) // A plot has one label for each step.
		send(t, http.MethodDelete, instanceURL(node, "payments", i.Address+":8443"), "")
	}
	reportSteadyCalls(t, node, "web", "payments", 5*time.Second, 20, 0)
	b.open(node + "/ui/#/services/payments")
	b.await(".changes:has(text) > svg:nth-child(3)", "")
	b.inspect("plots-labels")
}

func TestSmallPhoneHasALegendAndNeedsNoMouse(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, instances("payments", 2)...)
	reportSteadyCalls(t, node, "web", "payments", time.Minute, 20, 0)
	b.resize(smallPhone)
	b.open(node + "/ui/#/services/payments")
	b.await(".plots > p", "tap")
	eval[bool](b, "scrollTo(0, document.body.scrollHeight), true")
	b.point("#show-legend")
	b.awaitOnScreen("dialog[open]")
	b.await("dialog .legend", "Unhealthy")
}

func TestPointerDoesNotFreezeWhatTheTableSays(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	for _, name := range []string{"ledger", "payments", "web"} {
		register(t, node, instances(name, 1)...)
	}
	b.open(node)
	x, y := b.middleOf(`[data-step$="ledger"]`)
	run(b, chromedp.MouseEvent("mouseMoved", x, y))
	b.await(".services tbody:hover", "")

	const rows = ".services .group, .services [data-step]"
	report(t, node, "web", "w1", registry.Unhealthy, "")
	b.await(rows, `^Down 1 web \w+ 2 ledger payments$`)
	send(t, http.MethodDelete, instanceURL(node, "payments", "p1"), "")
	b.await(rows, `^Down 1 web \w+ 1 ledger$`)
}
