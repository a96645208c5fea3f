//go:build !race

package dashboard

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
)

func TestReasonHasTheLimitOfTheNode(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, instances("payments", 2)...)
	b.open(node + "/ui/#/services/payments")
	b.click(".switch")
	paste := func(length int) {
		b.focus("#reason")
		eval[bool](b, "document.activeElement.select(), document.execCommand('insertText', false, %q)",
			strings.Repeat("x", length))
		b.press(kb.Enter)
	}
	paste(registry.MaxReasonBytes + 1)
	b.await("[role=alert]", fmt.Sprintf("reason.*%d", registry.MaxReasonBytes))
	paste(registry.MaxReasonBytes)
	b.await(".maintenance .output", "^"+strings.Repeat("x", registry.MaxReasonBytes)+"$")
}

func TestMaintenanceFormWithoutAQuorum(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	c := startCluster(t)
	node := c.Nodes[0].HTTP
	register(t, node, instances("payments", 2)...)
	b.open(node + "/ui/#/services/payments")
	b.click(".switch")
	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	b.await("#notice", "no leader")

	b.click(".confirm .main")
	b.await(".confirm .main", "^Starting maintenance…$")
	b.await("[role=alert]", "^Request failed")
	b.inspect("state-write-failed")
	c.Nodes[1].Start()
	b.await(".instances:not(:has([role=alert])) .confirm .main", "^Start maintenance$")
}

func TestEveryWriteShowsItsProgressAndIsSentOnce(t *testing.T) {
	b := newBrowser(t)
	node := startCluster(t).Nodes[0].HTTP
	register(t, node, instances("payments", 2)...)
	enableRollouts(t, node, "payments", "1h")
	startVersion(t, node, "payments", "2.9.0", "p3")
	var writes atomic.Int32
	release := make(chan struct{})
	b.open(intercept(t, node, "/v1/", func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Method != http.MethodGet {
			writes.Add(1)
			select {
			case <-release:
			case <-t.Context().Done():
			}
		}
		next.ServeHTTP(w, r)
	}) + "/ui/#/services/payments")
	write := func(button, progress string) {
		t.Helper()
		b.click(button)
		b.await("main", progress)
		b.click(button)
		release <- struct{}{}
	}

	const p1 = `[aria-label="Maintenance for p1"]`
	b.click(p1)
	write(".confirm .main", "Starting maintenance…")
	b.await(".instances:not(:has(.confirm)) .maintenance", "^p1")
	write(p1, "Ending maintenance…")
	b.await(".instances:not(:has(.maintenance))", "")
	b.click("#abort")
	write(".rollout .main", "Aborting…")
	b.await(".rollout", "was rolled back")
	b.show("cluster")
	write("#transfer", "Transferring…")
	b.await(".feed", "transferred leadership")
	if got := writes.Load(); got != 4 {
		t.Errorf("the page has sent %d writes, want 4", got)
	}
}

func TestSignInShowsItsProgress(t *testing.T) {
	b := newBrowser(t)
	node := startSecureNode(t)
	plain, _ := node.proxy()
	release := make(chan struct{})
	b.open(intercept(t, plain, "/v1/me", func(w http.ResponseWriter, r *http.Request, next http.Handler) {
		if r.Header.Get("Authorization") != "" {
			select {
			case <-release:
			case <-r.Context().Done():
			}
		}
		next.ServeHTTP(w, r)
	}))
	b.signIn(node.createToken("shop", auth.Permissions{Read: auth.Patterns{"*"}}).Secret)
	b.await("form .main", "^Signing in…$")
	close(release)
	b.await("#user", "shop")
}

func TestDoubleClickDoesNotReopenTheForm(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, instances("payments", 2)...)
	send(t, http.MethodPut, instanceURL(node, "payments", "p1")+"/maintenance", `{"enabled": true}`)
	b.open(node + "/ui/#/services/payments")
	b.point("[aria-checked=true]")
	b.await(".instances:not(:has(.maintenance))", "")
	time.Sleep(100 * time.Millisecond) // for the response to the write

	x, y := b.middleOf(`[aria-label="Maintenance for p1"]`)
	run(b, chromedp.MouseClickXY(x, y, chromedp.ClickCount(2)))
	if eval[bool](b, "new Promise(requestAnimationFrame).then(() => Boolean(document.querySelector('.confirm')))") {
		t.Error("the second click has opened the form")
	}
}

func TestRetryOfAVersionWithoutInstancesHasAResult(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, instances("payments", 2)...)
	enableRollouts(t, node, "payments", "1h")
	startVersion(t, node, "payments", "2.9.0", "p3")
	send(t, http.MethodPost, node+"/v1/rollouts/payments/abort", `{"version": "2.9.0"}`)
	send(t, http.MethodDelete, instanceURL(node, "payments", "p3"), "")
	b.open(node + "/ui/#/services/payments")
	b.click("#retry")
	b.click(".rollout .main")
	b.await(".rollout", `^2\.9\.0 is no longer rejected .* as soon as it has a healthy instance\.$`)
	b.inspect("rollout-retried")

	startVersion(t, node, "payments", "2.9.0", "p3")
	b.await(".rollout", `^Rolling out 2\.9\.0`)
}
