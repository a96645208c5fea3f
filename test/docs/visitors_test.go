package docs

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

// edgeAddress is the public address that test/production/machines.sh gives to the machine app1.
const edgeAddress = "203.0.113.4:443"

// badVersionBody is how the bad version of the shop responds to every request.
const badVersionBody = "this is the bad version"

// visitors call the shop from the internet. Each kind of request is sent ten times a second.
type visitors struct {
	t      *testing.T
	client *http.Client
	stops  []func() // end the calls of each kind

	mu       sync.Mutex
	calls    int
	failures []string
}

func startVisitors(t *testing.T) *visitors {
	transport := &http.Transport{
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, edgeAddress)
		},
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // Nobody knows Caddy's own CA.
		ForceAttemptHTTP2: true,
	}
	v := &visitors{t: t, client: &http.Client{Transport: transport, Timeout: 20 * time.Second}}
	v.arrive()
	t.Cleanup(v.leave)
	return v
}

func (v *visitors) arrive() {
	for _, request := range []string{"GET /", "GET /checkout", "POST /orders"} {
		stop := concurrent.Start(v.t.Context(), func(ctx context.Context) { v.repeat(ctx, request) })
		v.stops = append(v.stops, stop)
	}
}

// leave returns when the running calls have finished.
func (v *visitors) leave() {
	for _, stop := range v.stops {
		stop()
	}
	v.stops = nil
	v.client.CloseIdleConnections()
}

// repeat does not wait for responses, so the rate stays the same if the shop is slow.
func (v *visitors) repeat(ctx context.Context, request string) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for concurrent.Sleep(ctx, 100*time.Millisecond) {
		calls.Go(func() { v.record(request, v.call(context.WithoutCancel(ctx), request)) })
	}
}

func (v *visitors) call(ctx context.Context, request string) error {
	method, path, _ := strings.Cut(request, " ")
	r, err := http.NewRequestWithContext(ctx, method, "https://"+domain+path, nil)
	if err != nil {
		return err
	}
	response, err := v.client.Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", response.Status, body)
	}
	return err
}

func (v *visitors) record(request string, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.calls++
	if err != nil {
		v.failures = append(v.failures, fmt.Sprintf("%s %s: %v", time.Now().Format(time.StampMilli), request, err))
	}
}

// awaitCalls waits for five more seconds of calls, in which the effects of a step show.
func (v *visitors) awaitCalls() {
	count := func() int {
		v.mu.Lock()
		defer v.mu.Unlock()
		return v.calls
	}
	for goal := count() + 150; count() < goal; {
		time.Sleep(100 * time.Millisecond)
	}
}

// forgive forgets the failures so far whose description contains a text, and returns their number.
func (v *visitors) forgive(text string) int {
	v.awaitCalls()
	v.mu.Lock()
	defer v.mu.Unlock()
	before := len(v.failures)
	v.failures = slices.DeleteFunc(v.failures, func(f string) bool { return strings.Contains(f, text) })
	return before - len(v.failures)
}

// wantNoFailure reports the calls since the previous step.
func (v *visitors) wantNoFailure(step string) {
	v.t.Helper()
	v.awaitCalls()
	v.mu.Lock()
	defer v.mu.Unlock()
	v.t.Logf("%s: %d calls, %d unexpected failures", step, v.calls, len(v.failures))
	if len(v.failures) > 0 {
		v.t.Errorf("the first failures:\n%s", strings.Join(v.failures[:min(len(v.failures), 10)], "\n"))
	}
	v.calls = 0
	v.failures = nil
}
