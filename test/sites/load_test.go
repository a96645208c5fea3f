package sites

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/internal/testutil"
)

const (
	callInterval = 20 * time.Millisecond // of each of the two callers
	callTimeout  = 3 * time.Second
)

// load calls payments from east, with the SDK and through a proxy. Every other call is a POST.
type load struct {
	t *testing.T

	mu    sync.Mutex
	calls []call // since the last report, in the order in which they have ended
}

type call struct {
	began   time.Time
	version string // of the instance
	err     error
}

// startLoad returns when both callers get responses from a version.
func startLoad(t *testing.T, east *site, version string) *load {
	t.Helper()
	l := &load{t: t}
	callers := []*http.Client{east.sdkCaller("shop"), east.proxyCaller("shop", "127.0.0.1:7380")}
	for _, caller := range callers {
		awaitResponse(t, caller, version)
	}

	var calling sync.WaitGroup
	t.Cleanup(calling.Wait)
	calling.Go(func() {
		ticker := time.NewTicker(callInterval / 2)
		defer ticker.Stop()
		for n := 0; t.Context().Err() == nil; n++ {
			<-ticker.C
			method := []string{http.MethodGet, http.MethodPost}[n/2%2]
			calling.Go(func() { l.call(callers[n%2], method) })
		}
	})
	l.await(version)
	l.report("the start", version)
	return l
}

func (s *site) callerToken(name string) string {
	return s.createToken(name, "--service", name, "--read", service)
}

// sdkCaller and proxyCaller are only for east, where the test runs.
func (s *site) sdkCaller(name string) *http.Client {
	config := client.Config{Addrs: s.URLs(), CAFile: s.caFile(), Token: s.callerToken(name), Identity: name}
	muster, err := client.New(config)
	must(s.t, err)
	transport := mesh.NewTransport(muster)
	s.t.Cleanup(func() { _ = errors.Join(transport.Close(), muster.Close()) })
	return &http.Client{Transport: transport, Timeout: callTimeout}
}

func (s *site) proxyCaller(name, address string) *http.Client {
	s.writeFile(name+".token", s.callerToken(name))
	s.background("proxy", "--identity", name, "--listen", address, "--token-file", name+".token")
	transport := &http.Transport{Proxy: http.ProxyURL(&url.URL{Host: address}), MaxIdleConnsPerHost: 100}
	s.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: callTimeout}
}

func send(caller *http.Client, method string) (version string, _ error) {
	var body io.Reader
	if method == http.MethodPost {
		body = strings.NewReader("1 EUR")
	}
	request, err := http.NewRequestWithContext(context.Background(), method, "http://"+service+"/", body)
	if err != nil {
		return "", err
	}
	response, err := caller.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s: %s", method, response.Status, strings.TrimSpace(string(text)))
	}
	return string(text), err
}

func awaitResponse(t *testing.T, caller *http.Client, want string) {
	t.Helper()
	testutil.Eventually(t, eventually, func() error {
		version, err := send(caller, http.MethodGet)
		if err == nil && version != want {
			err = fmt.Errorf("got a response from %s, want one from %s", version, want)
		}
		return err
	})
}

func (l *load) call(caller *http.Client, method string) {
	c := call{began: time.Now()}
	c.version, c.err = send(caller, method)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls = append(l.calls, c)
}

// await waits until a version has handled 20 new calls in a row. It returns how long it took until the
// first of them began.
func (l *load) await(version string) time.Duration {
	l.t.Helper()
	const inARow = 20
	began := time.Now()
	var took time.Duration
	testutil.Eventually(l.t, eventually, func() error {
		calls := slices.DeleteFunc(l.sorted(), func(c call) bool { return c.began.Before(began) })
		good := 0
		for n, c := range calls {
			good++
			hasGap := n > 0 && c.began.Sub(calls[n-1].began) > callInterval*3/4 // A call may still be running.
			if c.err != nil || c.version != version {
				good = 0
			} else if hasGap {
				good = 1
			}
			if good == inARow {
				took = calls[n-inARow+1].began.Sub(began)
				return nil
			}
		}
		return fmt.Errorf("%s does not handle the calls; the last ones: %v", version, calls[max(len(calls)-3, 0):])
	})
	return took.Round(time.Millisecond)
}

func (l *load) sorted() []call {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.SortedFunc(slices.Values(l.calls), func(a, b call) int { return a.began.Compare(b.began) })
}

// outcome is what has happened to the calls of a phase.
type outcome struct {
	failed int
	outage time.Duration // from the beginning of the first failed call to that of the last
}

// report ends a phase, and logs its calls. Only the given versions may have handled them.
func (l *load) report(phase string, versions ...string) (o outcome) {
	l.t.Helper()
	time.Sleep(callTimeout) // The calls that hang belong to this phase.
	l.mu.Lock()
	calls := l.calls
	l.calls = nil
	l.mu.Unlock()

	var failures []call
	for _, c := range calls {
		if c.err != nil {
			failures = append(failures, c)
		} else if !slices.Contains(versions, c.version) {
			l.t.Fatalf("%s: a call went to %s, want only %s", phase, c.version, versions)
		}
	}
	if len(failures) == 0 {
		l.t.Logf("%s: 0 of %d calls failed", phase, len(calls))
		return o
	}
	slices.SortFunc(failures, func(a, b call) int { return a.began.Compare(b.began) })
	o.failed = len(failures)
	o.outage = failures[o.failed-1].began.Sub(failures[0].began).Round(time.Millisecond)
	l.t.Logf("%s: %d of %d calls failed within %s; the first: %v\nthe last: %v",
		phase, o.failed, len(calls), o.outage, failures[0].err, failures[o.failed-1].err)
	return o
}

func (l *load) wantNoFailure(phase string, versions ...string) {
	l.t.Helper()
	if o := l.report(phase, versions...); o.failed > 0 {
		l.t.Errorf("%s: %d calls failed, want none", phase, o.failed)
	}
}

func (l *load) wantOutageBelow(limit time.Duration, phase string, versions ...string) {
	l.t.Helper()
	if o := l.report(phase, versions...); o.outage > limit {
		l.t.Errorf("%s: calls failed for %s, want at most %s", phase, o.outage, limit)
	}
}

func awaitError(t *testing.T, caller *http.Client, want string) {
	t.Helper()
	testutil.Eventually(t, eventually, func() error {
		if _, err := send(caller, http.MethodGet); err == nil || !strings.Contains(err.Error(), want) {
			return errors.Join(err, fmt.Errorf("want an error with %q", want))
		}
		return nil
	})
}
