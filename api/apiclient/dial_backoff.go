package apiclient

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/backoff"
)

const (
	// sharedDialTimeout is longer than dialTimeout, because later requests can use the connection,
	// and the first is hedged.
	sharedDialTimeout = 5 * time.Second

	// The limit of a node's backoff is low, because a node that has started expects heartbeats
	// within a TTL.
	minDialBackoff = 25 * time.Millisecond
	maxDialBackoff = time.Second

	maxDialPause = 10 * time.Second // see rule 4 of [dialer]

	// hungDialTime is how long a TCP connect or a handshake holds back a dial to another node. An
	// overloaded node refuses a handshake that has waited for 2 s, so a node that is still silent
	// now is probably hung. The margin keeps a cold start of thousands of clients from adding
	// handshakes.
	hungDialTime = 2750 * time.Millisecond

	// quickResponseWindow is how long a response within localHedgeDelay shows that the cluster is
	// not overloaded.
	quickResponseWindow = 5 * time.Second

	// balancerSpacing is how long a dial to a load balancer may hang before a second one starts,
	// which may reach another node.
	balancerSpacing = 400 * time.Millisecond
)

// dialer makes the connections of all calls of a long-lived client. net/http alone starts a dial
// for each request that finds no idle connection. When many clients do that, handshakes wait until
// the nodes give up on them, and the cluster never recovers. So there are four rules:
//
//  1. A node has one dial at a time, including its handshake.
//     A load balancer gets a second one if the first hangs.
//  2. After a failed dial, the node has a backoff. Until it ends, requests that need a new
//     connection fail immediately.
//  3. With TLS, the whole client has one dial at a time, even to a load balancer. It adds a second
//     when the first has stalled for hungDialTime, or immediately if the application has no usable
//     data: for an urgent request, and for a read before the client's first connection.
//  4. After a slow handshake, the client dials nothing for twice that time. The first response on
//     that connection will be slow too, and a hedged try would only cost another handshake.
//
// Rules 3 and 4 are for an overloaded cluster, so a recent quick response suspends them. One hung
// node looks the same at first, so they delay a try by at most half of its remaining timeout.
//
// A request that waits can get a connection that becomes free.
// If it ends during its dial, net/http keeps the new connection.
type dialer struct {
	handshaker

	connect  func(ctx context.Context, network, address string) (net.Conn, error)
	balancer bool            // see [endpoints.mayBeBalancer]
	open     context.Context // ends with [Client.Close]

	mu                sync.Mutex
	nodes             map[string]*nodeDials // by host and port
	dialsInFlight     int
	lastDial          time.Time // its start
	lastProgress      time.Time // when a dial has last begun to connect, or begun its handshake
	hasConnected      bool      // a dial has succeeded
	lastQuickResponse time.Time
	pausedUntil       time.Time     // for rule 4
	changed           chan struct{} // closed when a request that waits may be able to dial
}

// nodeDials is the state of a node whose last dial runs or has failed.
type nodeDials struct {
	running bool
	err     error     // of the last dial
	retryAt time.Time // the end of the backoff
	backoff backoff.Backoff
}

// attach lets the dialer make the connections of a transport. A nil dialer leaves that to net/http.
func (d *dialer) attach(t *http.Transport) *http.Transport {
	if d != nil {
		config := cmp.Or(t.TLSClientConfig, new(tls.Config))
		t.DialContext = func(ctx context.Context, _, address string) (net.Conn, error) {
			return d.dial(ctx, address, nil)
		}
		t.DialTLSContext = func(ctx context.Context, _, address string) (net.Conn, error) {
			return d.dial(ctx, address, config)
		}
	}
	return t
}

// dial connects to a node, with TLS unless config is nil.
func (d *dialer) dial(ctx context.Context, address string, config *tls.Config) (net.Conn, error) {
	request := ctx.Value(connRequestKey{}).(*connRequest)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// After Close, a dial ends with its request.
	defer context.AfterFunc(d.open, func() { context.AfterFunc(request.ctx, cancel) })()
	node, err := d.reserve(request, address, config != nil)
	if err != nil {
		return nil, err
	}
	start := time.Now()
	conn, err := d.connect(ctx, "tcp", address)
	if err == nil && config != nil {
		d.mu.Lock()
		d.lastProgress = time.Now()
		d.mu.Unlock()
		conn, err = d.handshake(ctx, conn, address, config)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.wakeRequests()
	d.dialsInFlight--
	node.running = false
	if err == nil {
		delete(d.nodes, address)
		d.hasConnected = true
		took := time.Since(start)
		otherNodeWasQuick := d.lastQuickResponse.After(start)
		if took > overloadLatency && !otherNodeWasQuick {
			d.pausedUntil = time.Now().Add(min(2*took, maxDialPause))
		}
	} else if ctx.Err() == nil {
		node.err = err
		node.retryAt = time.Now().Add(node.backoff.Next())
		maps.DeleteFunc(d.nodes, func(_ string, n *nodeDials) bool { // These nodes may have left the cluster.
			return !n.running && time.Since(n.retryAt) > time.Minute
		})
	}
	return conn, err
}

// reserve waits until a request may dial a node, and records that it does.
func (d *dialer) reserve(request *connRequest, address string, secure bool) (*nodeDials, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for request.ctx.Err() == nil && request.waiting.Load() {
		node := cmp.Or(d.nodes[address], &nodeDials{backoff: backoff.New(minDialBackoff, maxDialBackoff)})
		if time.Now().Before(node.retryAt) {
			return nil, node.err
		}
		wait := d.nodeDelay(node)
		if secure {
			wait = max(wait, d.overloadDelay(request))
		}
		changed := d.changed
		if wait <= 0 {
			d.nodes[address] = node
			d.lastDial = time.Now()
			d.lastProgress = d.lastDial
			node.running = true
			d.dialsInFlight++
			return node, nil
		}
		d.mu.Unlock()
		select {
		case <-time.After(wait):
		case <-changed:
		case <-request.ctx.Done():
		}
		d.mu.Lock()
	}
	return nil, errors.New("dial canceled: connection no longer needed")
}

// untilWoken is a delay that only [dialer.wakeRequests] ends.
const untilWoken = time.Hour

// nodeDelay returns how long rule 1 delays a dial. The caller must hold d.mu.
func (d *dialer) nodeDelay(node *nodeDials) time.Duration {
	switch {
	case !node.running:
		return 0
	case d.balancer:
		return balancerSpacing - time.Since(d.lastDial)
	default:
		return untilWoken
	}
}

// overloadDelay returns how long rules 3 and 4 delay a dial. The caller must hold d.mu.
func (d *dialer) overloadDelay(request *connRequest) time.Duration {
	if time.Since(d.lastQuickResponse) < quickResponseWindow {
		return 0
	}
	lacksData := request.urgent || (request.isRead && !d.hasConnected)
	wait := time.Until(d.pausedUntil)
	switch {
	case d.dialsInFlight > 1:
		wait = untilWoken
	case d.dialsInFlight == 1 && !lacksData:
		wait = max(wait, hungDialTime-time.Since(d.lastProgress))
	}
	return min(wait, time.Until(request.dialAnywayAt))
}

// responded records the latency of a response. It does nothing if d is nil.
func (d *dialer) responded(took time.Duration) {
	if d != nil && took < localHedgeDelay {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.lastQuickResponse = time.Now()
		d.pausedUntil = time.Time{}
		d.wakeRequests()
	}
}

func (d *dialer) wakeRequests() {
	close(d.changed)
	d.changed = make(chan struct{})
}

// connRequest follows the connections of a request. It reaches the [dialer] in the context.
type connRequest struct {
	ctx          context.Context // ends with the request; that of a dial does not
	isRead       bool
	urgent       bool
	dialAnywayAt time.Time   // when half of its remaining timeout has passed
	waiting      atomic.Bool // it needs a connection now
	connected    atomic.Bool // it has had one, so it may have been sent
}

type connRequestKey struct{}

// followConnection returns the context for the HTTP request of a try. It ends with ctx, unless the
// request was sent and another try has overtaken it. To cancel it would close its connection, and a
// new one costs a slow node much more than the response.
func (c *Client) followConnection(
	ctx context.Context, call request,
) (_ context.Context, request *connRequest, release func()) {
	timeout := c.tryTimeout(call)
	if deadline, ok := ctx.Deadline(); ok {
		timeout = time.Until(deadline)
	}
	request = &connRequest{isRead: call.isRead(), urgent: call.urgent, dialAnywayAt: time.Now().Add(timeout / 2)}
	withRequest := context.WithValue(context.WithoutCancel(ctx), connRequestKey{}, request)
	detached, cancel := context.WithCancelCause(withRequest)
	request.ctx = detached
	stop := context.AfterFunc(ctx, func() {
		if request.connected.Load() && errors.Is(context.Cause(ctx), errOvertaken) {
			select {
			case <-time.After(slowClusterTimeout):
			case <-detached.Done():
			case <-c.open.Done():
			}
		}
		cancel(context.Cause(ctx))
	})
	trace := &httptrace.ClientTrace{
		GetConn: func(string) { request.waiting.Store(true) },
		GotConn: func(httptrace.GotConnInfo) {
			request.waiting.Store(false)
			request.connected.Store(true)
		},
	}
	return httptrace.WithClientTrace(detached, trace), request, func() {
		stop()
		cancel(nil)
	}
}
