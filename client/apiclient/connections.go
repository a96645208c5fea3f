package apiclient

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/pool"
)

const (
	dialTimeout = 2 * time.Second

	// hedgedDialTimeout is longer than dialTimeout, because a client that hedges does not wait for
	// an unresponsive node.
	hedgedDialTimeout = 5 * time.Second

	// handshakeTimeout is long, because many clients may connect at the same time.
	// Each call has its own limit.
	handshakeTimeout = 10 * time.Second

	continueTimeout = 2 * time.Second // for the response to Expect: 100-continue
	idleConnTimeout = 90 * time.Second
	maxIdleConns    = 8 // for each node; only concurrent calls with HTTP/1 need more than one

	// A silent HTTP/2 connection gets a ping after pingAfter, and is closed if the response takes
	// longer than pingTimeout. Heartbeats and bookmarks come earlier, so they save the pings.
	pingAfter   = 15 * time.Second
	pingTimeout = 5 * time.Second

	// streamWindow is how many bytes a node may send on one HTTP/2 stream before the client has
	// read them. So a watch whose consumer is slow stops, while the other streams continue.
	streamWindow = 1 << 20

	// maxHTTP2Query leaves room for the path and the headers in [api.MaxHeaderBytes]. Only the query
	// of a watch can be longer, and nodes accept that only with HTTP/1.
	maxHTTP2Query = api.MaxHeaderBytes / 2
)

// connections is the transport of a client. It has a pool of connections for each node.
//
// With TLS, the calls and the watch of a client that hedges share one HTTP/2 connection to a node.
// Otherwise each request in progress has an HTTP/1 connection.
type connections struct {
	settings *http.Transport // is only copied
	trust    *trust
	pacer    handshakePacer
	maxDials int // to one address at a time

	mu     sync.Mutex
	files  tlsFiles // with which the pools dial
	pools  map[destination]*pool.Pool
	closed bool
}

// destination is what requests must have in common to share a connection.
type destination struct {
	scheme, host string
	onlyHTTP1    bool
}

func newConnections(o Options, trust *trust, mayBeBalancer bool) *connections {
	dialer := &net.Dialer{Timeout: dialTimeout}
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	if o.Hedge {
		dialer.Timeout = hedgedDialTimeout
		protocols.SetHTTP2(true)
	}

	// The calls that wait for a node share a dial. But if a load balancer has led that dial to a
	// frozen node, a second one helps.
	maxDials := 1
	if mayBeBalancer {
		maxDials = 2
	}

	return &connections{
		settings: &http.Transport{
			Proxy:                 http.ProxyFromEnvironment,
			DialContext:           dialer.DialContext,
			TLSHandshakeTimeout:   handshakeTimeout,
			ExpectContinueTimeout: continueTimeout,
			Protocols:             protocols,
			HTTP2: &http.HTTP2Config{
				SendPingTimeout:           pingAfter,
				PingTimeout:               pingTimeout,
				MaxReceiveBufferPerStream: streamWindow,
			},
		},
		trust:    trust,
		maxDials: maxDials,
		pools:    map[destination]*pool.Pool{},
	}
}

// RoundTrip sends a request. If the node had closed the connection, it sends the request again on
// another one, provided that this is safe. The error is a [*notSentError] if no node can have
// handled the request.
func (cs *connections) RoundTrip(r *http.Request) (*http.Response, error) {
	wasSent := false
	for {
		lease, err := cs.get(r)
		if err != nil && wasSent {
			return nil, err
		}
		if err != nil {
			return nil, &notSentError{err}
		}
		recordConnection(r.Context(), lease)

		response, err := lease.RoundTrip(r)
		if err == nil {
			cs.trust.learnClusterName(r.URL, response)
			response.Body = &leasedBody{ReadCloser: response.Body, release: sync.OnceFunc(lease.Release)}
			return response, nil
		}
		isUnhandled := errors.Is(err, pool.ErrStale) || errors.Is(err, pool.ErrStreamRefused)
		if isUnhandled {
			lease.Retire()
		}
		lease.Release()
		wasSent = wasSent || !isUnhandled

		// The node may have closed an idle HTTP/1 connection while the request was on its way.
		mayHaveMetClose := !lease.Multiplexed() && isReplayable(r)
		sendAgain := lease.Reused && (isUnhandled || mayHaveMetClose)
		if sendAgain && r.Context().Err() == nil && r.GetBody != nil {
			r = rewound(r)
			continue
		}
		if !wasSent {
			return nil, &notSentError{err}
		}
		return nil, err
	}
}

// isReplayable reports whether it does no harm if a node handles a request twice.
func isReplayable(r *http.Request) bool {
	return r.Method == http.MethodGet || r.Header.Get(api.HeaderIdempotencyKey) != ""
}

// rewound returns a copy of a request whose body has not been read.
func rewound(r *http.Request) *http.Request {
	again := r.Clone(r.Context())
	again.Body, _ = r.GetBody() // The body is in memory.
	return again
}

// leasedBody returns the connection of a response to its pool.
type leasedBody struct {
	io.ReadCloser
	release func()
}

func (b *leasedBody) Close() error {
	defer b.release()
	return b.ReadCloser.Close()
}

// get returns a connection for a request.
func (cs *connections) get(r *http.Request) (pool.Lease, error) {
	to := destination{scheme: r.URL.Scheme, host: r.URL.Host, onlyHTTP1: len(r.URL.RawQuery) > maxHTTP2Query}
	for {
		p, isShared := cs.poolOf(to)
		lease, err := cs.getFrom(p, r)
		if !isShared {
			p.Close() // The connection is closed with the lease.
			return lease, err
		}
		if !errors.Is(err, pool.ErrClosed) {
			return lease, err
		}
	}
}

// getFrom returns a connection of a pool. If that needs a further TLS handshake, it first waits
// for the [handshakePacer].
func (cs *connections) getFrom(p *pool.Pool, r *http.Request) (pool.Lease, error) {
	if lease, ok := p.TryGet(pool.Any); ok {
		return lease, nil
	}
	if r.URL.Scheme == "https" && !p.Dialing() {
		if err := cs.pacer.wait(r); err != nil {
			return pool.Lease{}, err
		}
	}
	return p.Get(r.Context(), pool.Any)
}

// poolOf returns the pool for a destination. After [connections.close], it returns a new pool each
// time, which the caller must close.
func (cs *connections) poolOf(to destination) (_ *pool.Pool, isShared bool) {
	files := cs.trust.credentials.current().tlsFiles
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if files != cs.files { // No further request may use a connection that was verified with other files.
		cs.files = files
		cs.closePools()
	}
	if cs.closed {
		return cs.newPool(to), false
	}
	if cs.pools[to] == nil {
		cs.pools[to] = cs.newPool(to)
	}
	return cs.pools[to], true
}

// newPool returns a pool that dials with the current files. The caller must hold cs.mu.
func (cs *connections) newPool(to destination) *pool.Pool {
	files := cs.files
	dial := func(ctx context.Context) (pool.Conn, error) { return cs.dial(ctx, to, files) }
	return pool.New(pool.Config{
		Dial:        withBackoff(dial),
		MaxDials:    cs.maxDials,
		MaxIdle:     maxIdleConns,
		IdleTimeout: idleConnTimeout,
	})
}

func (cs *connections) dial(ctx context.Context, to destination, files tlsFiles) (pool.Conn, error) {
	node := &url.URL{Scheme: to.scheme, Host: to.host}
	t := cs.settings.Clone()
	t.TLSNextProto = nil // Its functions belong to the original.
	t.TLSClientConfig = cs.trust.configFor(node, files)
	if to.onlyHTTP1 {
		t.Protocols.SetHTTP2(false)
	}
	if t.Protocols.HTTP2() {
		t.TLSClientConfig.NextProtos = []string{api.PreferHTTP2} // net/http adds the real protocols.
	}
	// net/http would ask without the port, which an entry of NO_PROXY may name.
	t.Proxy = func(*http.Request) (*url.URL, error) { return cs.settings.Proxy(&http.Request{URL: node}) }

	end := cs.pacer.begin()
	conn, err := pool.NewClientConn(ctx, t, node.Scheme, net.JoinHostPort(node.Hostname(), node.Port()))
	end(err)
	return conn, err
}

// CloseIdleConnections is called by [http.Client.CloseIdleConnections].
func (cs *connections) CloseIdleConnections() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for _, p := range cs.pools {
		p.CloseIdle()
	}
}

// retireAll closes each connection as soon as it has no request.
func (cs *connections) retireAll() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.closePools()
}

// close is like retireAll, also for the connections of later requests.
func (cs *connections) close() {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.closed = true
	cs.closePools()
}

// closePools closes and forgets all pools. The caller must hold cs.mu.
func (cs *connections) closePools() {
	for _, p := range cs.pools {
		p.Close()
	}
	clear(cs.pools)
}
