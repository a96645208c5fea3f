package mesh

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/fakeservice"
)

// load calls the service by name at random times, alternating GET and POST, like many independent users.
type load struct {
	t       testing.TB
	client  *http.Client
	stop    func() // waits for the last calls; the results may be read without the mutex after it
	running sync.WaitGroup

	mu      sync.Mutex
	reads   int      // successful GETs
	charges []string // payment IDs of successful POSTs
	failed  []failedCall
	slowest time.Duration
}

type failedCall struct {
	method, payment string
	err             error
}

func startLoad(t testing.TB, nodes []string, callsPerSecond int) *load {
	t.Helper()
	muster, err := client.New(client.Config{Addrs: nodes})
	if err != nil {
		t.Fatal(err)
	}
	transport := mesh.NewTransport(muster)
	closeAll := func() {
		if err := errors.Join(transport.Close(), muster.Close()); err != nil {
			t.Error(err)
		}
	}
	return startLoadWith(t, transport, closeAll, callsPerSecond)
}

func startLoadWith(t testing.TB, transport http.RoundTripper, closeTransport func(), callsPerSecond int) *load {
	ctx, cancel := context.WithCancel(t.Context())
	l := &load{t: t, client: &http.Client{Transport: transport, Timeout: 10 * time.Second}}
	l.stop = sync.OnceFunc(func() {
		cancel()
		l.running.Wait()
		closeTransport()
	})
	t.Cleanup(l.stop)
	random := testutil.NewRand(t)
	l.running.Go(func() {
		next := time.Now()
		for n := 0; ctx.Err() == nil; n++ {
			next = next.Add(time.Duration(random.ExpFloat64() * float64(time.Second) / float64(callsPerSecond)))
			time.Sleep(time.Until(next))
			if n%2 == 0 {
				l.running.Go(func() { l.call(http.MethodGet, "/balance") })
			} else {
				l.running.Go(func() { l.call(http.MethodPost, "/charge") })
			}
		}
	})
	return l
}

// call makes one call. The end of the load does not cancel it.
func (l *load) call(method, path string) {
	payment, start := rand.Text(), time.Now()
	err := l.send(method, path, payment)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.slowest = max(l.slowest, time.Since(start))
	switch {
	case err != nil:
		l.failed = append(l.failed, failedCall{method, payment, err})
	case method == http.MethodGet:
		l.reads++
	default:
		l.charges = append(l.charges, payment)
	}
}

func (l *load) send(method, path, payment string) error {
	url := "http://" + service + path
	request, err := http.NewRequestWithContext(context.Background(), method, url, strings.NewReader(payment))
	if err != nil {
		return err
	}
	request.Header.Set(fakeservice.HeaderCallID, payment)
	response, err := l.client.Do(request)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, response.Body)
	if response.StatusCode != http.StatusOK {
		err = errors.Join(err, errors.New(response.Status))
	}
	return errors.Join(err, response.Body.Close())
}

func (l *load) succeeded() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.reads + len(l.charges)
}

// await waits until n more calls have succeeded.
func (l *load) await(n int) {
	l.t.Helper()
	target := l.succeeded() + n
	testutil.Eventually(l.t, time.Minute, func() error {
		if n := l.succeeded(); n < target {
			return fmt.Errorf("%d calls have succeeded, want %d", n, target)
		}
		return nil
	})
}

// requireNoFailure fails the test if a call has failed.
func (l *load) requireNoFailure() {
	l.t.Helper()
	for _, f := range l.failed[:min(10, len(l.failed))] {
		l.t.Errorf("a %s failed: %v", f.method, f.err)
	}
}

// requireNoFailedGET fails the test if a GET has failed.
func (l *load) requireNoFailedGET() {
	l.t.Helper()
	failed := slices.DeleteFunc(slices.Clone(l.failed), func(f failedCall) bool { return f.method != http.MethodGet })
	if len(failed) > 0 {
		l.t.Errorf("%d GETs failed, the first one with: %v", len(failed), failed[0].err)
	}
}

func (l *load) String() string {
	return fmt.Sprintf("%d GETs and %d POSTs succeeded, %d calls failed, the slowest took %s",
		l.reads, len(l.charges), len(l.failed), l.slowest.Round(time.Millisecond))
}
