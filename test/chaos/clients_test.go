package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/consistency"
	"github.com/musterhq/muster/test/testcluster"
)

// clients are the writers and readers of one round. All of them use the same instances.
type clients struct {
	run      *run
	services []string
	history  *consistency.History
	cancel   context.CancelFunc
	running  sync.WaitGroup
}

// startClients starts writers and readers. Half of the readers make linearizable reads, the others read the state of single
// nodes.
func (r *run) startClients(services []string, writers, readers int) *clients {
	c := &clients{run: r, services: services, history: consistency.NewHistory(services, 5)}
	var ctx context.Context
	ctx, c.cancel = context.WithCancel(r.t.Context())
	r.t.Cleanup(c.stop)
	r.writes.restart()
	for n := range writers + readers {
		call := c.write
		switch {
		case n >= writers+readers/2:
			call = c.readNodes()
		case n >= writers:
			call = c.read
		}
		c.running.Go(func() {
			client := r.newClient()
			defer client.Close()
			random := rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())) //nolint:gosec // no secrets
			for concurrent.Sleep(ctx, time.Duration(20+random.IntN(160))*time.Millisecond) {
				// A call that has started must finish, so that its result is known.
				call(context.WithoutCancel(ctx), client, random, n)
			}
		})
	}
	return c
}

// stop stops the clients and waits for their last calls.
func (c *clients) stop() {
	c.cancel()
	c.running.Wait()
}

// newClient returns a client that tries the nodes in a random order.
func (r *run) newClient() *apiclient.Client {
	var names []string
	for _, n := range rand.Perm(len(r.names)) {
		names = append(names, r.names[n])
	}
	return r.clientOf(names, r.addresses.dial)
}

// clientOf returns a client of the nodes with these names. Their port does not matter; see [addressBook.resolve].
func (r *run) clientOf(names []string, dial func(ctx context.Context, network, address string) (net.Conn, error)) *apiclient.Client {
	options := apiclient.Options{Addresses: names, Transport: &http.Transport{DialContext: dial, TLSClientConfig: r.tls}}
	if r.token != "" { // The CA makes the client use HTTPS.
		options.Credentials = apiclient.Credentials{Token: auth.Secret(r.token), CAFile: filepath.Join(r.spare.PKI, auth.CAFile)}
	}
	client, err := apiclient.NewWith(options)
	if err != nil {
		panic(err) // The addresses are valid.
	}
	return client
}

func (c *clients) write(ctx context.Context, client *apiclient.Client, random *rand.Rand, number int) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	call, start := c.history.NextWrite(random), c.history.Now()
	var err error
	switch call.Kind {
	case consistency.Register:
		_, err = apiclient.Do(ctx, client, apiclient.Register(call.Instance()))
	case consistency.Deregister:
		_, err = apiclient.Do(ctx, client, apiclient.Deregister(call.Service, call.ID, 0))
	default:
		_, err = apiclient.Do(ctx, client, apiclient.ReportHealth(call.Service, call.ID, api.HealthReport{Status: call.Status}))
	}
	c.run.checkAccepted(err)
	c.history.RecordWrite(number, start, call, err)
	if err == nil {
		c.run.writes.add()
	}
}

// checkAccepted fails the test if a call has failed because of the token. No fault may make the cluster refuse a valid one.
func (r *run) checkAccepted(err error) {
	if errors.Is(err, api.ErrUnauthorized) || errors.Is(err, api.ErrForbidden) {
		r.t.Errorf("%v, want that the token is accepted", err)
	}
}

func (c *clients) read(ctx context.Context, client *apiclient.Client, random *rand.Rand, number int) {
	_, _ = c.readService(ctx, client, number, c.history.NextService(random))
}

// readService makes a linearizable read of a service.
func (c *clients) readService(
	ctx context.Context, client *apiclient.Client, number int, service string,
) ([]*registry.Instance, error) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	start := c.history.Now()
	response, err := apiclient.Do(ctx, client, apiclient.Discover(service, apiclient.Query{Status: registry.StatusAny, Linearizable: true}))
	c.run.checkAccepted(err)
	if err != nil && !errors.Is(err, registry.ErrServiceNotFound) {
		return nil, err
	}
	instances := response.Body.Instances
	c.history.RecordRead(number, start, service, instances)
	if err == nil {
		c.run.versions.Observe("a linearizable read", service, response.Body.Index, instances)
	}
	return instances, nil
}

// readAll returns the content of each service. All faults must have ended, so an error fails the test.
func (c *clients) readAll() map[string]string {
	client := c.run.newClient()
	defer client.Close()
	contents := map[string]string{}
	for _, service := range c.services {
		instances, err := c.readService(c.run.t.Context(), client, 1000, service)
		if err != nil {
			c.run.t.Fatalf("round %d: read %s after all faults have ended: %v", c.run.rounds, service, err)
		}
		contents[service] = consistency.Format(instances)
	}
	return contents
}

// readNodes returns a function that reads the state of a random node, and passes the highest index of earlier responses as
// min_index. No response may have a lower index.
func (c *clients) readNodes() func(context.Context, *apiclient.Client, *rand.Rand, int) {
	index := uint64(0)
	return func(ctx context.Context, _ *apiclient.Client, random *rand.Rand, number int) {
		url, service := c.run.addresses.url(c.run.names[random.IntN(len(c.run.names))]), c.history.NextService(random)
		ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
		defer cancel()
		query := fmt.Sprintf("?status=any&wait=1s&min_index=%d", index)
		response, err := testcluster.DoWithToken(ctx, c.run.token, http.MethodGet, url+api.PathService(service)+query, "")
		if response.Status == http.StatusUnauthorized || response.Status == http.StatusForbidden {
			c.run.t.Errorf("%s responds with %s, want that the token is accepted", url, response.Body)
		}
		if err != nil || response.Status != http.StatusOK && response.Status != http.StatusNotFound {
			return
		}
		got, err := strconv.ParseUint(response.Index(), 10, 64)
		if err != nil || got < index {
			c.run.t.Errorf("client %d has seen index %d, and %s responds with index %q, want no lower one",
				number, index, url, response.Index())
			return
		}
		index = got
		if response.Status == http.StatusNotFound {
			return
		}
		var body api.DiscoverResponse
		if err := response.Decode(&body); err != nil {
			c.run.t.Errorf("%s: %v", url, err)
			return
		}
		c.run.versions.Observe("a read at "+url, service, body.Index, body.Instances)
	}
}

// watcher follows all services. It continues on another node when its node fails.
type watcher struct {
	addresses *addressBook
	replica   *consistency.Replica
	speed     atomic.Int32 // a readSpeed
}

// startWatchers starts watchers that run until the test ends.
func (r *run) startWatchers(n int) {
	for i := range n {
		w := &watcher{addresses: &r.addresses, replica: consistency.NewReplica(fmt.Sprintf("watcher %d", i), r.versions)}
		r.watchers = append(r.watchers, w)
		first := i % len(r.names)
		client := r.clientOf(slices.Concat(r.names[first:], r.names[:first]), w.dial)
		r.t.Cleanup(client.Close)
		r.background(func() {
			interrupted := func(apiclient.Interruption) {
				r.resumed.Add(1)
				w.replica.Interrupt()
			}
			for e, err := range apiclient.Watch(r.t.Context(), client, apiclient.WatchRequest{All: true}, interrupted) {
				if err != nil {
					r.checkAccepted(err)
					break // No node has responded yet.
				}
				r.events.Add(1)
				if err := w.replica.Receive(e); err != nil {
					r.t.Error(err)
				}
			}
			concurrent.Sleep(r.t.Context(), 100*time.Millisecond)
		})
	}
}

// The speeds at which a watcher reads from its connection.
const (
	fullSpeed int32 = iota
	stopped
	byteByByte
)

func (w *watcher) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := w.addresses.dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	// With a small buffer in the kernel, the node notices soon that the watcher does not read.
	if err := conn.(*net.TCPConn).SetReadBuffer(4 << 10); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return &throttledConn{Conn: conn, speed: &w.speed}, nil
}

// throttledConn is a connection that is read at a given speed.
type throttledConn struct {
	net.Conn
	speed  *atomic.Int32
	closed atomic.Bool
}

func (c *throttledConn) Read(b []byte) (int, error) {
	for c.speed.Load() == stopped && !c.closed.Load() {
		time.Sleep(20 * time.Millisecond)
	}
	if c.speed.Load() == byteByByte && len(b) > 0 {
		time.Sleep(time.Millisecond)
		b = b[:1]
	}
	return c.Conn.Read(b)
}

func (c *throttledConn) Close() error {
	c.closed.Store(true)
	return c.Conn.Close()
}
