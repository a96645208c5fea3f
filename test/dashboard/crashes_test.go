//go:build !race

package dashboard

import (
	"net/http"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

func failToStart(t *testing.T, node, id string) {
	t.Helper()
	start := api.FailedStart{ID: id, Address: "127.1.0.40", Version: "2.9.0", Exit: registry.Exit{Status: 3}}
	send(t, http.MethodPost, node+api.PathFailedStarts("payments"), encode(t, start))
}

func TestCrashLoopAtStartupIsOneEvent(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	node := startNode(t)
	b.open(node)
	b.await("h1", `^Nothing is registered yet\.$`)

	// The first steps would hide the crash.
	failToStart(t, node, "p9")
	b.await("h1", `^payments is down\.$`)
	b.await(".event.k-crash", `^\d\d:\d\d payments 2\.9\.0: p9 crashed at startup with status 3$`)
	b.inspect("crash-first-start")

	// The event stays open, although each exit replaces its record.
	b.openEvent("crashed at startup")
	for range 4 {
		failToStart(t, node, "p9")
	}
	b.await(".k-crash summary", `^\d\d:\d\d payments 2\.9\.0: p9 crashed at startup with status 3, 5 times in [^:]+$`)
	b.await(".k-crash [open] dl", `Processes p9 at 127\.1\.0\.40$`)
	b.await("#since-yesterday", `^Since yesterday: 5 crashes\.$`)

	// Neither a new id nor that of a running instance changes the instances.
	register(t, node, instances("payments", 2)...)
	failToStart(t, node, "p8")
	b.await(".k-crash [open]", `2 instances crashed at startup .* Recorded .* p9 crashed .* 5 times .* p8 crashed`)
	failToStart(t, node, "p1")
	b.await(".k-crash summary", "p1 crashed at startup")
	b.await(".services .available", "^2 of 2$")
	b.inspect("crash-overview")
	b.show("services/payments")
	b.await("h1", "^payments is working, all 2 instances available$")
	b.await(".k-crash summary", "2 instances crashed at startup")
	b.await(".instances [data-step]", "^p1 p2$")
	b.await(".instances:has(.r-healthy):not(:has(.r-crash-loop))", "")
}

func TestCrashLoopIsNotDrawnAsHealthy(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	node := startNode(t)
	payments := instances("payments", 2)
	register(t, node, payments...)
	for range 3 {
		time.Sleep(time.Second) // The periods need a length.
		send(t, http.MethodDelete, instanceURL(node, "payments", "p1")+"?exit_signal=SIGKILL", "")
		register(t, node, payments[0])
	}
	b.open(node + "/ui/#/services/payments")
	b.await(".k-crash summary", `^\d\d:\d\d payments 2\.8\.0: p1 crashed with SIGKILL, 3 times in [^:]+$`)
	b.await(".instances tr:has(.r-healthy + .r-crash-loop + .r-healthy) [data-step]", "^p1$")
	b.openEvent("crashed")
	b.await(".k-crash [open] dl", `Recorded .* p1 crashed with SIGKILL, 3 times .* p1 started$`)
	b.inspect("crash-service")
}
