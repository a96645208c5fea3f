package interop

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/otlp"
	"github.com/musterhq/muster/test/testcluster"
)

func TestPolyglotLosesNoCallDuringRestartsAndFailover(t *testing.T) {
	cluster := testcluster.StartProcesses(t, 3)
	p := &polyglot{t: t, nodes: cluster.URLs()}
	old := []*instance{p.start("orders"), p.start("payments"), p.start("orders"), p.start("payments")}
	p.awaitRegistered(old...)
	_, proxy := startProxy(t, p.nodes)
	calls := startCallers(t, proxy, 6)
	defer calls.stop()
	calls.awaitServedBy(old...)

	// The seed decides which restart coincides with the failover, and how far its drain has come. At least one restart
	// comes before it, and one after it. From the failover on, each drain takes its full 3 s, because the killed node
	// does not confirm it.
	random := testutil.NewRand(t)
	failover, delay := 1+random.IntN(2), 100*time.Microsecond<<random.IntN(8)
	var replacements []*instance
	for n, i := range old {
		leader := cluster.Leader()
		began := time.Now()
		i.terminate()
		if n == failover {
			time.Sleep(delay)
			leader.Kill()
			t.Logf("killed the leader %s, %v after SIGTERM for %s", leader.Name, delay, i.name)
		}
		i.awaitExit()
		t.Logf("%s stopped in %v", i.name, time.Since(began).Round(time.Millisecond))
		replacement := p.start(i.service)
		calls.awaitServedBy(replacement)
		replacements = append(replacements, replacement)
	}
	calls.awaitServedBy(replacements...)
}

func TestPolyglotOrderIsOneTrace(t *testing.T) {
	receiver := otlp.Start(t)
	p := &polyglot{t: t, nodes: testcluster.StartProcesses(t, 1).URLs(), env: receiver.Env()}
	orders, payments := p.start("orders"), p.start("payments")
	p.awaitRegistered(orders, payments)
	proxy, address := startProxy(t, p.nodes, append(receiver.Env(), "OTEL_SERVICE_NAME=client")...)
	for range 2 { // The trace of the first order also shows how each proxy asks the registry.
		_, err := order(t.Context(), newCaller(t, address, 1), 1)
		must(t, err)
	}

	// A process exports its remaining spans before it exits.
	for _, process := range []*process{proxy, orders.process, payments.process} {
		process.terminate()
		process.awaitExit()
	}
	all := receiver.Spans()
	calls := slices.DeleteFunc(slices.Clone(all), func(s otlp.Span) bool { return s.Name != "POST orders" })
	if len(calls) != 2 {
		t.Fatalf("got %+v, want two orders", all)
	}

	// Each span must be the child of the one before it, and the first one has no parent.
	var got []string
	parent := ""
	for _, s := range receiver.Trace(calls[1].TraceID) {
		if s.ParentID != parent {
			t.Errorf("the parent of %+v is not %q", s, parent)
		}
		parent = s.ID
		if s.Kind == "client" {
			got = append(got, fmt.Sprintf("%s calls %s:%s", s.Service, s.Attributes["server.address"],
				s.Attributes["network.peer.port"]))
		} else {
			got = append(got, s.Service)
		}
	}
	want := []string{
		"client", "client calls " + orders.name,
		"orders", "orders calls " + payments.name,
		"payments", "payments calls " + orders.name,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("spans of the order (-want +got):\n%s", diff)
	}
}

// polyglot runs the applications of examples/polyglot.
type polyglot struct {
	t     *testing.T
	nodes []string
	env   []string
}

// instance is an application of examples/polyglot under muster run.
type instance struct {
	*process
	service string
	port    int
	name    string // as in the responses
}

// start starts an instance at a port that no instance has had before.
func (p *polyglot) start(service string) *instance {
	p.t.Helper()
	argv := map[string][]string{"orders": {"python3", "orders.py"}, "payments": {"node", "payments.js"}}[service]
	requireTool(p.t, argv[0])
	script, err := filepath.Abs(filepath.Join("../../examples/polyglot", argv[1]))
	must(p.t, err)
	port := testutil.FreePorts(p.t, 0)
	process := startProcess(p.t, p.env, testcluster.Binary(p.t), "run", service, "--addr", strings.Join(p.nodes, ","),
		"--port", strconv.Itoa(port), "--proxy", "--", argv[0], script, strconv.Itoa(port))
	return &instance{process: process, service: service, port: port, name: fmt.Sprintf("%s:%d", service, port)}
}

// awaitRegistered waits until all nodes list the instances.
func (p *polyglot) awaitRegistered(instances ...*instance) {
	p.t.Helper()
	for _, i := range instances {
		await(p.t, "at the start of "+i.name, "registered", func() string {
			found, err := testcluster.Instances(p.t.Context(), p.nodes[0], i.service)
			for _, f := range found {
				if f.Port == i.port {
					return "registered"
				}
			}
			return fmt.Sprintf("missing (%v)", err)
		})
	}
	testcluster.AwaitWrites(p.t, p.nodes...)
}

// order calls orders, which calls payments, which calls orders. It returns the names of these three instances.
func order(ctx context.Context, c caller, count int) ([]string, error) {
	const priceOfTea = 3
	var body bytes.Buffer
	if err := c.call(ctx, http.MethodPost, "orders", "/orders", fmt.Appendf(nil, `{"item": "tea", "count": %d}`, count),
		&body); err != nil {
		return nil, err
	}
	var response struct {
		Total    int      `json:"total"`
		ServedBy []string `json:"served_by"`
	}
	err := json.Unmarshal(body.Bytes(), &response)
	if err != nil || response.Total != count*priceOfTea || len(response.ServedBy) != 3 {
		return nil, fmt.Errorf("got %q, want a total of %d and three instances", &body, count*priceOfTea)
	}
	return response.ServedBy, nil
}

// callers place orders without a pause. An order is a POST, which Go's client does not send again.
type callers struct {
	t        *testing.T
	running  sync.WaitGroup
	stopping atomic.Bool

	mu     sync.Mutex
	orders int
	served map[string]int // by the name of the instance
}

// startCallers starts n callers. A failed call fails the test and ends its caller. The others run until stop is called.
func startCallers(t *testing.T, proxy string, n int) *callers {
	c := &callers{t: t, served: map[string]int{}}
	caller := newCaller(t, proxy, n)
	for range n {
		c.running.Go(func() {
			for count := 1; !c.stopping.Load(); count++ {
				names, err := order(t.Context(), caller, count)
				if err != nil {
					t.Errorf("a call failed at %s: %v", time.Now().Format(time.StampMilli), err)
					return
				}
				c.record(names)
			}
		})
	}
	return c
}

// stop waits for the running calls.
func (c *callers) stop() {
	c.stopping.Store(true)
	c.running.Wait()
	c.t.Logf("%d orders; calls by instance: %v", c.orders, c.served)
}

func (c *callers) record(names []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.orders++
	for _, name := range names {
		c.served[name]++
	}
}

func (c *callers) servedBy(i *instance) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.served[i.name]
}

// awaitServedBy waits until each instance has served some more calls.
func (c *callers) awaitServedBy(instances ...*instance) {
	c.t.Helper()
	const more = 5
	for _, i := range instances {
		want := c.servedBy(i) + more
		testutil.Eventually(c.t, timeout, func() error {
			if c.t.Failed() {
				c.t.FailNow()
			}
			if got := c.servedBy(i); got < want {
				return fmt.Errorf("%s has served %d calls, want %d", i.name, got, want)
			}
			return nil
		})
	}
}
