//go:build !race

package dashboard

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

// startDemo returns the first port of muster demo, and a function that presses a key.
func startDemo(t *testing.T) (port int, press func(key string)) {
	port = testutil.FreePorts(t, 0, 1, 2, 3, 8, 10, 11, 12, 13, 20, 21, 22, 23)
	demo := exec.CommandContext(t.Context(), testcluster.Binary(t), "demo", "--http-port", strconv.Itoa(port))
	demo.Cancel = func() error { return demo.Process.Signal(os.Interrupt) }
	demo.Stderr = t.Output()
	keys, err := demo.StdinPipe()
	if err == nil {
		err = demo.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = demo.Wait() })
	return port, func(key string) {
		if _, err := io.WriteString(keys, key); err != nil {
			t.Fatal(err)
		}
	}
}

func TestShopOfTheDemoShowsANewVersion(t *testing.T) {
	b := newBrowser(t)
	port, press := startDemo(t)
	shop := fmt.Sprint("http://127.0.0.1:", port+8)
	testutil.Eventually(t, timeout, func() error {
		_, err := testcluster.Get(t.Context(), shop)
		return err
	})
	run(b, chromedp.Navigate(shop))
	b.await("li", `2\.3\.1`)
	press("g")
	b.await("li", `2\.5\.0`)
}

func TestBadVersionOfTheDemoIsBlamedThroughout(t *testing.T) {
	b := newBrowser(t)
	port, press := startDemo(t)
	node := fmt.Sprint("http://127.0.0.1:", port)
	testutil.Eventually(t, timeout, func() error {
		_, err := testcluster.Instances(t.Context(), node, "payments")
		return err
	})
	b.open(node)
	b.await("h1", "^All 8 services are working")
	b.await(".measure", `\d/s`)
	leads := b.record("h1 + .lead")
	press("b")
	b.await(".lead", "^Check payments first")
	leads.expectOnly(`^(Check payments first|\d+ instances available|The next call reports will show)`)
	leads = b.record("h1 + .lead")
	b.await(".rollout-badge", "rolled back")
	testutil.Eventually(t, 2*timeout, func() error { // The failures leave the window after a minute.
		time.Sleep(time.Second)
		headline := eval[string](b, "document.querySelector('h1').innerText")
		if !strings.HasPrefix(headline, "All 8") {
			return fmt.Errorf("the headline is %q, want all services to work again", headline)
		}
		return nil
	})
	leads.expectOnly(`^(Check payments first|\d+ instances available)`)
}

// TestScreenshotsOfTheDemo runs muster demo until the plots are full, which takes five minutes, and pauses an instance.
func TestScreenshotsOfTheDemo(t *testing.T) {
	if os.Getenv("MUSTER_SCREENSHOTS") == "" {
		t.Skip("takes five minutes; run scripts/long.sh dashboard")
	}
	b := newBrowser(t)
	port, press := startDemo(t)
	node := fmt.Sprint("http://127.0.0.1:", port)
	testutil.Eventually(t, timeout, func() error {
		_, err := testcluster.Instances(t.Context(), node, "payments")
		return err
	})
	b.open(node)
	b.await("h1", "^All 8 services are working")
	// No screenshot is taken before the pause, because its CPU time would show in the latency.
	time.Sleep(4 * time.Minute)
	press("p")
	b.await(".degraded", "^payments canary stable 5 of 6")
	time.Sleep(40 * time.Second)
	b.inspect("demo-overview-paused")
	b.show("services/payments")
	b.await(".changes", "")
	b.inspect("demo-service-paused")

	press("r")
	b.show("services")
	b.await("h1", "^All 8 services are working")
	b.inspect("demo-overview")
}
