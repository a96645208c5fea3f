//go:build !race

package dashboard

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

// TestScreenshotsOfTheDemo runs muster demo until the plots are full, which takes five minutes, and pauses an instance.
func TestScreenshotsOfTheDemo(t *testing.T) {
	if os.Getenv("MUSTER_SCREENSHOTS") == "" {
		t.Skip("takes five minutes; run scripts/long.sh dashboard")
	}
	b := newBrowser(t)
	port := testutil.FreePorts(t, 0, 1, 2, 3, 10, 11, 12, 13, 20, 21, 22, 23)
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
	node := fmt.Sprint("http://127.0.0.1:", port)
	testutil.Eventually(t, timeout, func() error {
		_, err := testcluster.Instances(t.Context(), node, "payments")
		return err
	})
	b.open(node)
	b.await("h1", "^All 8 services are healthy")
	press := func(key string) {
		if _, err := io.WriteString(keys, key); err != nil {
			t.Fatal(err)
		}
	}
	// No screenshot is taken before the pause, because its CPU time would show in the latency.
	time.Sleep(4 * time.Minute)
	press("p")
	b.await(".partly", "^payments canary stable 5 of 6")
	time.Sleep(40 * time.Second)
	b.inspect("demo-overview-paused")
	b.show("services/payments")
	b.await(".changes", "")
	b.inspect("demo-service-paused")

	press("r")
	b.show("services")
	b.await("h1", "^All 8 services are healthy")
	b.inspect("demo-overview")
}
