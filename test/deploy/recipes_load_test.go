package deploy

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

const (
	requestsPerSecond = 20
	requestsPerPOST   = 10

	// shareWindow is the number of consecutive responses in which the share of an instance is measured.
	shareWindow = 10 * requestsPerSecond
)

// load sends requests to a service through the proxy at a fixed rate, and retries none itself.
type load struct {
	client *http.Client
	url    string

	mu    sync.Mutex
	calls []call // in the order of their responses
}

type call struct {
	start            time.Time
	method           string
	version, process string // of the instance that has responded
	err              error
}

// startLoad runs until the end of the test. It returns when a request has succeeded.
func startLoad(t *testing.T, proxy, service string) *load {
	t.Helper()
	transport := &http.Transport{Proxy: http.ProxyURL(&url.URL{Host: proxy}), MaxIdleConnsPerHost: requestsPerSecond}
	l := &load{client: &http.Client{Transport: transport, Timeout: 30 * time.Second}, url: "http://" + service + "/"}
	await(t, func() error { return l.send(t.Context(), http.MethodGet).err })
	t.Cleanup(transport.CloseIdleConnections)
	t.Cleanup(concurrent.Start(t.Context(), l.run))
	return l
}

func (l *load) run(ctx context.Context) {
	var requests sync.WaitGroup
	defer requests.Wait()
	for sent := 1; concurrent.Sleep(ctx, time.Second/requestsPerSecond); sent++ {
		method := http.MethodGet
		if sent%requestsPerPOST == 0 {
			method = http.MethodPost
		}
		requests.Go(func() {
			c := l.send(ctx, method)
			l.mu.Lock()
			defer l.mu.Unlock()
			l.calls = append(l.calls, c)
		})
	}
}

func (l *load) send(ctx context.Context, method string) call {
	c := call{start: time.Now(), method: method}
	var body string
	body, c.err = l.fetch(ctx, method)
	c.version, c.process, _ = strings.Cut(body, " ")
	return c
}

func (l *load) fetch(ctx context.Context, method string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, method, l.url, nil)
	if err != nil {
		return "", err
	}
	response, err := l.client.Do(request)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %d %s", method, response.StatusCode, body)
	}
	return string(body), err
}

// since returns the finished calls that have started after a time.
func (l *load) since(start time.Time) []call {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(l.calls), func(c call) bool { return c.start.Before(start) })
}

// awaitProcesses waits until a number of processes of a version have responded to new requests, and returns them.
func (l *load) awaitProcesses(t *testing.T, version string, want int) map[string]bool {
	t.Helper()
	start, processes := time.Now(), map[string]bool{}
	await(t, func() error {
		for _, c := range l.since(start) {
			if c.version == version {
				processes[c.process] = true
			}
		}
		if len(processes) < want {
			return fmt.Errorf("%d processes of %s have responded, want %d", len(processes), version, want)
		}
		return nil
	})
	return processes
}

type summary struct {
	gets, failedGETs   int
	posts, failedPOSTs int
	failures           map[string]int // by error
	largestShare       float64        // of one process, in any [shareWindow] of the successful responses
}

func (l *load) summarize(start time.Time) summary {
	s := summary{failures: map[string]int{}}
	var responders []string
	for _, c := range l.since(start) {
		total, failed := &s.gets, &s.failedGETs
		if c.method == http.MethodPost {
			total, failed = &s.posts, &s.failedPOSTs
		}
		*total++
		if c.err != nil {
			*failed++
			s.failures[c.err.Error()]++
		} else {
			responders = append(responders, c.process)
		}
	}
	s.largestShare = largestShare(responders)
	return s
}

func largestShare(responders []string) float64 {
	window, counts, most := min(shareWindow, len(responders)), map[string]int{}, 0
	for i, process := range responders {
		counts[process]++
		if i >= window {
			counts[responders[i-window]]--
		}
		most = max(most, counts[process])
	}
	return float64(most) / float64(window)
}
