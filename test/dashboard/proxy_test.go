//go:build !race

package dashboard

import (
	"context"
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

func TestInstanceThatRetriesHideIsNamed(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	node := startNode(t)
	payments := instances("payments", 4)
	var machines []*machine
	for n := range payments {
		machines = append(machines, newMachine(t, payments[n].Address, http.StatusOK))
		payments[n].Port = machines[n].address.Port
	}
	register(t, node, payments...)
	keepCalling(t, startProxy(t, node), "payments")
	b.open(node)
	b.await("td.measure", "/s 0%")
	b.await("h1", `^payments is working\.$`)

	machines[2].status.Store(http.StatusServiceUnavailable)
	start := time.Now()
	// It counts as failing after its second failure.
	b.await(".lead, .caution", `p3 (is failing with |of payments \()status 503`)
	b.show("services/payments")
	b.await(".tries", "p3: status 503")
	want := regexp.MustCompile(`p3\b.*status 503`)
	for _, args := range [][]string{{"calls", "--addr", node}, {"calls", "payments", "--addr", node}} {
		output, err := exec.CommandContext(t.Context(), testcluster.Binary(t), args...).CombinedOutput()
		if err != nil || !want.Match(output) {
			t.Errorf("muster %v: %v, want %q in:\n%s", args, err, want, output)
		}
	}
	t.Logf("the dashboard and muster calls named the instance after %.1f s", time.Since(start).Seconds())
	policy := `{"split": {"2.4": 5}, "timeout": "5s", "routes": [{"prefix": "/prices/", "retries": 0}]}`
	if response, err := testcluster.Do(t.Context(), http.MethodPut, node+"/v1/policies/payments",
		policy); response.Status != http.StatusOK {
		t.Fatalf("set the policy: %v, %s", err, response.Body)
	}
	b.await(".policy", `(?s)2\.4: 5%, unlisted versions: 95%.*timeout 5s.*/prices/.*retries 0`)
	b.await(".tries", `2\.4 5% 0% .* 2\.8\.0 95% \(unlisted\) 100%`)
	b.await(".feed", `payments: .* the traffic share for version 2\.4 was set to 5%`)
	b.inspect("failing-instance")
}

// startProxy starts muster proxy, and returns its base URL.
func startProxy(t *testing.T, node string) string {
	t.Helper()
	address := testutil.FreeAddress(t)
	proxy := exec.CommandContext(t.Context(), testcluster.Binary(t), "proxy", "--addr", node, "--listen", address)
	proxy.Stderr = t.Output()
	if err := proxy.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = proxy.Wait() })
	testutil.Eventually(t, timeout, func() error {
		_, err := testcluster.Get(t.Context(), "http://"+address+"/metrics")
		return err
	})
	return "http://" + address
}

// keepCalling calls a service 200 times a second until the test ends. A failed call fails the test. The calls overlap,
// because otherwise the balancer may send all of them to the fastest instances.
func keepCalling(t *testing.T, proxy, service string) {
	var caller sync.WaitGroup
	t.Cleanup(caller.Wait)
	caller.Go(func() {
		for tick := time.Tick(100 * time.Millisecond); t.Context().Err() == nil && !t.Failed(); <-tick {
			var calls sync.WaitGroup
			for range 20 {
				calls.Go(func() {
					if err := call(t.Context(), proxy, service); err != nil && t.Context().Err() == nil {
						t.Errorf("a call has failed: %v", err)
					}
				})
			}
			calls.Wait()
		}
	})
}

func call(ctx context.Context, proxy, service string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, proxy, http.NoBody)
	if err != nil {
		return err
	}
	request.Host = service
	response, err := testcluster.Send(request)
	if err == nil && response.Status != http.StatusOK {
		return fmt.Errorf("status %d: %s", response.Status, response.Body)
	}
	return err
}
