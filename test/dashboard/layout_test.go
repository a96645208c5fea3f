//go:build !race

package dashboard

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"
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
		`^payments \S+ of calls failing Rolling out 2\.9\.0 Calls since .* Version 2\.8\.0 .* Policy Clients$`)
	b.await(".instances .name", regexp.QuoteMeta(
		"127.1.0.40:8443 eu-1a payments:127.2.0.41 port 8443 eu-1b x:127.3.0.420 127.3.0.42:8443 eu-1c"))
	shares := eval[[]string](b,
		`['h1 .none', '.plots b.error'].map(s => document.querySelector(s).innerText.split(' ')[0])`)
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
	b.await("h1", `^All 20 services are healthy\.$`)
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
