package mesh

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/lb"
)

// scenario is a service whose instances behave alike, and its callers.
type scenario struct {
	Protocol  string
	Instances int
	Crashed   bool          // whether one more instance is registered, and refuses connections
	Connect   time.Duration // how long a connection takes
	Callers   [][]step
}

// step is a request that a caller makes several times in a row.
type step struct {
	Method, Path string
	Body         int  // bytes
	Stream       bool // whether the body has no GetBody
	Mistake      string
	Timeout      time.Duration
	Times        int
	Parallel     bool // whether all are made concurrently
}

var (
	anyStep = rapid.Custom(func(t *rapid.T) step {
		paths := []string{"/200", "/200", "/404", "/429", "/500", "/502", "/503", "/panic", "/60ms", "/2s", "/20s"}
		timeouts := []time.Duration{
			0, 100 * time.Millisecond, 1500 * time.Millisecond, 3 * time.Second, 30 * time.Second,
		}
		return step{
			Method: rapid.SampledFrom([]string{"GET", "DELETE", "POST", "HEAD", "PUT", "PATCH"}).Draw(t, "method"),
			Path:   rapid.SampledFrom(paths).Draw(t, "path"),
			Body:   rapid.SampledFrom([]int{0, 10, 5000}).Draw(t, "body"),
			Stream: rapid.Bool().Draw(t, "stream"),
			Mistake: rapid.SampledFrom([]string{"", "", "", "", "", "header", "length", "body", "upgrade"}).
				Draw(t, "mistake"),
			Timeout:  rapid.SampledFrom(timeouts).Draw(t, "timeout"),
			Times:    rapid.SampledFrom([]int{1, 3, 35}).Draw(t, "times"),
			Parallel: rapid.Bool().Draw(t, "parallel"),
		}
	})
	anyScenario = rapid.Custom(func(t *rapid.T) scenario {
		return scenario{
			Protocol:  rapid.SampledFrom([]string{"HTTP1", "unencrypted HTTP2"}).Draw(t, "protocol"),
			Instances: rapid.IntRange(1, 3).Draw(t, "instances"),
			Crashed:   rapid.Bool().Draw(t, "crashed"),
			Connect:   rapid.SampledFrom([]time.Duration{0, 400 * time.Millisecond}).Draw(t, "connect"),
			Callers:   rapid.SliceOfN(rapid.SliceOfN(anyStep, 1, 4), 1, 3).Draw(t, "callers"),
		}
	})
)

// TestMeshIsNoWorseThanPlain runs each scenario with net/http alone against one instance, and with the default options
// of the mesh against all.
func TestMeshIsNoWorseThanPlain(t *testing.T) {
	all := protocols()
	rapid.Check(t, func(rt *rapid.T) {
		sc := anyScenario.Draw(rt, "scenario")
		plain, _ := sc.run(t, all[sc.Protocol], false)
		meshed, app := sc.run(t, all[sc.Protocol], true)
		for id, want := range plain {
			got := meshed[id]
			if want.err == nil && got != want {
				rt.Fatalf("call %s: got %d %.40q, %v; want %d %.40q", id, got.status, got.text, got.err,
					want.status, want.text)
			}
		}
		for id, n := range app.received {
			if n > 2 || (n > 1 && (strings.HasPrefix(id, "POST") || strings.HasPrefix(id, "PATCH"))) {
				rt.Fatalf("call %s was handled %d times", id, n)
			}
		}
	})
}

// application is the handler of all instances. They share a database.
type application struct {
	mu       sync.Mutex
	received map[string]int       // by call
	first    map[string]time.Time // by call
}

func (a *application) serve(w http.ResponseWriter, r *http.Request) {
	id := r.Header.Get("Call")
	a.mu.Lock()
	a.received[id]++
	if a.received[id] == 1 {
		a.first[id] = time.Now()
	}
	repeated := time.Now().After(a.first[id]) // Requests that arrive at the same time have no order.
	a.mu.Unlock()
	body, err := io.ReadAll(r.Body)
	if err != nil || r.URL.Path == "/panic" {
		panic(http.ErrAbortHandler)
	}
	status, err := strconv.Atoi(r.URL.Path[1:])
	if err != nil {
		status = http.StatusOK
		if work, _ := time.ParseDuration(r.URL.Path[1:]); !repeated {
			time.Sleep(work)
		} else {
			status = http.StatusConflict // The first request holds a lock.
		}
	}
	w.Header().Set("Call", id)
	w.WriteHeader(status)
	_, _ = w.Write(body)
}

// callerResponse is what a caller gets.
type callerResponse struct {
	status int
	text   string
	err    error
}

// run returns the responses by call.
func (sc scenario) run(t *testing.T, p *protocol, meshed bool) (responses map[string]callerResponse, app *application) {
	responses, app = map[string]callerResponse{}, &application{
		received: map[string]int{}, first: map[string]time.Time{},
	}
	synctest.Test(t, func(t *testing.T) {
		s := newTestService(t)
		var handlers []http.HandlerFunc
		for range sc.Instances {
			handlers = append(handlers, Handler(http.HandlerFunc(app.serve)).ServeHTTP)
		}
		base := s.serveInMemory(p, handlers...)
		instances, _ := s.registry.Discover("payments")
		const crashed = "127.0.0.1:99"
		if sc.Crashed {
			s.register(crashed)
		}
		dial := base.DialContext
		base.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
			if address == crashed {
				return nil, errors.New("connection refused")
			}
			if !meshed {
				address = addressOf(&instances[0])
			}
			time.Sleep(sc.Connect)
			return dial(ctx, network, address)
		}
		client := &http.Client{Transport: base}
		if meshed {
			tr := NewTransport(lb.Local(s.registry), WithBase(base))
			defer tr.Close()
			client.Transport = tr
		}
		var mu sync.Mutex
		var callers sync.WaitGroup
		for caller, steps := range sc.Callers {
			callers.Go(func() {
				for n, st := range steps {
					if st.Timeout > 0 {
						st.Timeout += sc.Connect // Otherwise it would matter which calls find an idle connection.
					}
					st.repeat(func(i int) {
						id := fmt.Sprintf("%s %s %d.%d.%d", st.Method, st.Path, caller, n, i)
						a := st.call(t.Context(), client, id)
						mu.Lock()
						defer mu.Unlock()
						responses[id] = a
					})
				}
			})
		}
		callers.Wait()
	})
	return responses, app
}

func (st step) repeat(call func(int)) {
	var calls sync.WaitGroup
	defer calls.Wait()
	for i := range st.Times {
		if st.Parallel {
			calls.Go(func() { call(i) })
		} else {
			call(i)
		}
	}
}

func (st step) call(ctx context.Context, client *http.Client, id string) callerResponse {
	if st.Timeout == 0 && (st.Mistake == "length" || st.Path == "/panic") {
		// Such a call always fails. net/http retries it as long as it gets connections from earlier dials, which may
		// never end.
		st.Timeout = time.Minute
	}
	if st.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, st.Timeout)
		defer cancel()
	}
	body := io.Reader(strings.NewReader(strings.Repeat("a", st.Body)))
	if st.Mistake == "body" {
		body = io.MultiReader(body, errorReader{io.ErrUnexpectedEOF})
	} else if st.Stream && st.Body > 0 {
		body = io.MultiReader(body)
	}
	req, _ := http.NewRequestWithContext(ctx, st.Method, "http://payments"+st.Path, body)
	req.Header.Set("Call", id)
	switch st.Mistake {
	case "header":
		req.Header.Set("Authorization", "Bearer token\n")
	case "length":
		req.ContentLength = int64(st.Body + 1)
	case "upgrade": // HTTP/2 rejects this header.
		req.Header.Set("Upgrade", "other")
	}
	r, err := client.Do(req)
	if err != nil {
		return callerResponse{err: err}
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	return callerResponse{r.StatusCode, r.Header.Get("Call") + " " + string(text), err}
}
