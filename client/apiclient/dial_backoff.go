package apiclient

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/internal/backoff"
)

const (
	// sharedDialTimeout is longer than dialTimeout, because a client that hedges does not wait for
	// an unresponsive node.
	sharedDialTimeout = 5 * time.Second

	// The limit of a node's backoff is low, because a node that has started expects heartbeats
	// within a TTL.
	minDialBackoff = 25 * time.Millisecond
	maxDialBackoff = time.Second

	maxDialSpacing   = 15 * time.Second
	handshakeSpacing = 5 * time.Second        // Nodes give up on a handshake after this time.
	balancerSpacing  = 400 * time.Millisecond // A load balancer leads the next connection to another node.
)

// dialer makes the connections of all calls of a client. net/http alone starts a dial for each
// request that finds no idle connection. When many clients do that, handshakes wait until the nodes
// give up on them, and the cluster never recovers. So there are four rules:
//
//  1. A node has one dial at a time, including its handshake.
//     A load balancer gets a second one if the first hangs.
//  2. After a failed dial, the node has a backoff. Until it ends, requests that need a new
//     connection fail immediately.
//  3. Without a recent quick response, a client has two TLS dials at a time, for a try and its
//     first hedged try. After an outage it has one.
//  4. After a slow handshake, the dials to all nodes are about three such times apart, until a dial
//     or a response is quick again.
//
// A request that waits can get a connection that becomes free.
// If it ends during its dial, net/http keeps the new connection.
type dialer struct {
	connect    func(ctx context.Context, network, address string) (net.Conn, error)
	balancer   bool            // see [endpoints.mayBeBalancer]
	open       context.Context // ends with [Client.Close]
	handshakes atomic.Int32

	mu       sync.Mutex
	nodes    map[string]*nodeDials // by host and port
	running  int                   // dials
	lastDial time.Time             // its start
	quickAt  time.Time             // of the last quick response
	spacing  time.Duration         // for rule 4
	changed  chan struct{}         // closed when a request that waits may be able to dial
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
	connected := err == nil
	if connected && config != nil {
		conn, err = d.handshake(ctx, conn, address, config.Clone())
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	switch took := time.Since(start); {
	case took < overloadLatency:
		d.spacing = 0
	case connected && config != nil && d.quickAt.Before(start): // After a quick response, only this node is slow.
		limit := min(4*took, maxDialSpacing)
		d.spacing = limit/2 + rand.N(limit/2)
	}
	d.wakeRequests()
	d.running--
	node.running = false
	if err == nil {
		delete(d.nodes, address)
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
		wait, changed := d.spacingFor(node, secure)-time.Since(d.lastDial), d.changed
		if wait <= 0 {
			d.nodes[address] = node
			d.lastDial = time.Now()
			node.running = true
			d.running++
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
	return nil, errors.New("the request no longer needs a connection")
}

// spacingFor returns how long after the client's last dial a dial to a node may begin.
// The caller must hold d.mu.
func (d *dialer) spacingFor(node *nodeDials, secure bool) time.Duration {
	switch busy := d.running >= 2 || (d.handshakes.Load() > 0 && node.err != nil); {
	case node.running && !d.balancer:
		return time.Hour // until the dial ends
	case busy && secure && time.Since(d.quickAt) > handshakeSpacing:
		return max(d.spacing, handshakeSpacing)
	case node.running:
		return max(d.spacing, balancerSpacing)
	default:
		return d.spacing
	}
}

func (d *dialer) handshake(ctx context.Context, conn net.Conn, address string, config *tls.Config) (net.Conn, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, handshakeTimeout, errors.New("TLS handshake timeout"))
	defer cancel()
	d.handshakes.Add(1)
	defer d.handshakes.Add(-1)
	host, _, _ := net.SplitHostPort(address)
	config.ServerName = cmp.Or(config.ServerName, host)
	secure := tls.Client(conn, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		if cause := context.Cause(ctx); cause != nil {
			return nil, cause
		}
		return nil, err
	}
	return secure, nil
}

// responded records the latency of a response. It does nothing if d is nil.
func (d *dialer) responded(took time.Duration) {
	if d != nil && took < localHedgeDelay {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.quickAt = time.Now()
		d.spacing = 0
		d.wakeRequests()
	}
}

func (d *dialer) wakeRequests() {
	close(d.changed)
	d.changed = make(chan struct{})
}

// connRequest follows the connections of a request. It reaches the [dialer] in the context.
type connRequest struct {
	ctx       context.Context // ends with the request; that of a dial does not
	waiting   atomic.Bool     // it needs a connection now
	connected atomic.Bool     // it has had one, so it may have been sent
}

type connRequestKey struct{}

// followConnection returns the context for the HTTP request of a try. It ends with ctx, unless the
// request was sent and another try has overtaken it. To cancel it would close its connection, and a
// new one costs a slow node much more than the response.
func (c *Client) followConnection(ctx context.Context) (_ context.Context, request *connRequest, release func()) {
	request = new(connRequest)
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
