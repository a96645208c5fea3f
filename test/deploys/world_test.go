package deploys

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/client"
	musterhttp "github.com/musterhq/muster/http"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/memnet"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

const service = "shop"

// world runs one scenario.
type world struct {
	*testing.T
	scenario
	began   time.Time
	network memnet.Network
	cache   string // has the cache files of the machines; empty unless the scenario has an outage
	running sync.WaitGroup

	log      *memlog.Log
	members  []*memlog.Member
	urls     []string
	operator *apiclient.Client

	mu     sync.Mutex // guards the following fields, and those of the slots and processes
	random *rand.Rand
	leader *memlog.Member // stays while there is none
	events []string
	slots  []*slot
	leases map[instanceKey]*lease // of the newest process with each ID
	disturbance
	truth
	health
}

func newWorld(t *testing.T, s scenario, random *rand.Rand) *world {
	w := &world{T: t, scenario: s, began: time.Now(), random: testutil.ForkRand(random), log: memlog.New("C1")}
	w.leases = map[instanceKey]*lease{}
	t.Cleanup(w.log.Close)
	for n := range 3 {
		listener := w.network.Listen()
		url := "http://" + listener.Addr().String()
		member := w.log.Join(fmt.Sprint("n", n+1), url)
		api, err := musterhttp.New(musterhttp.Config{Node: member.Node})
		w.must(err)
		listener = member.Node.LimitConnections(listener)
		server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: w.withFaults(api.Handler())}}
		server.Start()
		t.Cleanup(server.Close)
		w.members, w.urls = append(w.members, member), append(w.urls, url)
	}
	w.leader = w.members[0]

	var err error
	w.operator, err = apiclient.NewWith(apiclient.Options{Addresses: w.urls, Transport: w.newTransport()})
	w.must(err)
	t.Cleanup(w.operator.Close)
	if _, hasOutage := s.faults[outage]; hasOutage {
		w.cache = t.TempDir()
	}
	w.note("%+v", s)
	return w
}

func (w *world) newTransport() *http.Transport {
	transport := &http.Transport{DialContext: w.network.DialContext}
	w.Cleanup(transport.CloseIdleConnections)
	return transport
}

// newClient returns a client that the caller must close. Its cache file has a name, unless that is empty.
func (w *world) newClient(cacheName string) *client.Client {
	config := client.Config{Addrs: w.urls, Transport: w.newTransport(), Logger: slog.New(slog.DiscardHandler)}
	if w.cache != "" && cacheName != "" {
		config.CacheFile = filepath.Join(w.cache, cacheName)
	}
	c, err := client.New(config)
	w.must(err)
	return c
}

func (w *world) must(err error) {
	if err != nil {
		w.Helper()
		w.Errorf("the simulation has failed: %v", err)
	}
}

// locked runs f with the lock of the world.
func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) between(low, high int) (d time.Duration) {
	w.locked(func() { d = between(w.random, low, high) })
	return d
}

func (w *world) happens(probability float64) (does bool) {
	w.locked(func() { does = w.random.Float64() < probability })
	return does
}

func (w *world) note(format string, args ...any) {
	line := fmt.Sprintf("%6.1f s  ", time.Since(w.began).Seconds()) + fmt.Sprintf(format, args...)
	w.locked(func() { w.events = append(w.events, line) })
}

func (w *world) history() (text string) {
	w.locked(func() { text = strings.Join(w.events, "\n") })
	return text
}

// state returns the newest state of the registry. All members apply each entry at once.
func (w *world) state() *catalog.State { return w.members[0].Machine.Catalog().State() }

// write changes the registry like a health check, which only the lack of a leader can stop.
func (w *world) write(op operation.Operation) {
	request := node.WriteRequest{Operations: []operation.Operation{op}}
	_, _ = w.members[0].Node.Write(context.Background(), node.Caller{}, request)
}

// persist sends a request until the registry has accepted it, or has refused it for good.
func persist[T any](ctx context.Context, w *world, call apiclient.Call[T]) (T, error) {
	for {
		response, err := apiclient.Do(ctx, w.operator, call)
		if mayPass := apiclient.IsTemporary(err) || w.refusesWrites(); err == nil || !mayPass {
			return response.Body, err
		}
		if !concurrent.Sleep(ctx, time.Second) {
			return response.Body, ctx.Err()
		}
	}
}

func (w *world) setDuration(ctx context.Context, d time.Duration) error {
	next := registry.Policy{Service: service}
	if p := w.state().Policy(service); p != nil {
		next = *p.Clone()
	}
	next.AutoRollout = new(registry.Duration(d))
	if w.callers == sticky {
		next.Sticky.Header = "User"
	}
	next.Access = &registry.Access{Enforce: w.needsIdentity()}
	_, err := persist(ctx, w, apiclient.SetPolicy(next, 0))
	return err
}

// run returns when the deploy and the faults are over, and the callers have had time to show their effects.
func (w *world) run() outcome {
	ctx, cancel := context.WithCancel(w.Context())
	w.startFleet()
	w.must(w.setDuration(ctx, w.duration))
	earlyBackup := w.backup()
	w.startCallers(ctx)
	w.running.Go(func() { w.runBystanders(ctx) })
	w.running.Go(func() { w.monitor(ctx) })
	time.Sleep(w.between(6, 11))

	var faults sync.WaitGroup
	for kind, delay := range w.faults {
		faults.Go(func() {
			time.Sleep(delay)
			w.note("fault: %s", kind)
			w.cause(ctx, kind, earlyBackup)
			w.note("end of %s", kind)
		})
	}
	time.Sleep(time.Second)
	o := outcome{isDeployed: w.deploy(ctx), verdict: "no verdict"}
	w.note("the deploy has succeeded: %t", o.isDeployed)
	faults.Wait()
	time.Sleep(learningTime + 10*time.Second)

	if r := w.state().Policy(service).RolloutRecords().Find(newVersion); r != nil && r.Reason.Code != "" {
		o.verdict = fmt.Sprintf("%s (%s)", r.State, r.Reason.Code)
	}
	if w.happens(0.5) {
		w.strike(ctx)
	}
	cancel()
	for _, s := range w.slots {
		w.kill(s)
	}
	w.running.Wait()
	return o
}
