package peer

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/ratelog"
)

// Config is the configuration of a [Port]. All fields but Advertise, TLS, IsMember and CallBytes
// are required. The functions are called concurrently.
type Config struct {
	Network   Network
	TLS       *auth.NodeDir // the certificates for mutual TLS; nil means no TLS
	Listen    string        // host:port; port 0 takes a free port
	Advertise string        // host:port at which other nodes reach the port; default: the address that it listens on
	RaftID    string        // of this node
	ClusterID func() string // of this node; "" while it has none

	// RecordCluster gets the cluster and the address of each sender while this node has no cluster.
	// The parameter call is the name of the call, or "" for a Raft connection.
	RecordCluster func(clusterID, from, call string)

	// Admit returns why a call or a Raft connection of a process is refused, or nil.
	// The parameter call has the same meaning as for RecordCluster.
	Admit func(ctx context.Context, from Process, call string) error

	// IsMember reports whether a process has been admitted as a member. It must not block.
	// If IsMember is nil, no process counts as a member.
	IsMember func(Process) bool

	CallBytes int // the memory for calls from other nodes; at least 12 MiB are used

	Log *slog.Logger
}

// Process is the sender of a call or of a Raft connection.
type Process struct {
	RaftID string `json:"raft_id"`
	ID     string `json:"id"`   // random; it tells two processes apart that use copies of one data directory
	Addr   string `json:"addr"` // host:port of its peer port
}

// String returns the form in which a process names itself: raft-id/id/host:port.
func (p Process) String() string { return p.RaftID + "/" + p.ID + "/" + p.Addr }

func parseProcess(text string) (p Process) {
	p.RaftID, text, _ = strings.Cut(text, "/")
	p.ID, p.Addr, _ = strings.Cut(text, "/")
	return p
}

// Address is the receiver of a call or of a Raft connection.
type Address struct {
	RaftID   string // only the node with this id accepts the call; if it is empty, every node does
	HostPort string

	NewConnection bool // the call gets a connection of its own
}

// Port is the peer port of a node. Its methods can be called concurrently, unless they say
// otherwise.
type Port struct {
	Connections *Limit        // accepted connections that no member has used yet
	CallMemory  *Limit        // the bytes of calls that are being received or handled
	SlowCalls   atomic.Uint64 // calls that were refused after requestTimeout

	config           Config
	self             Process
	open             context.Context // ends at Close
	closeConnections context.CancelFunc
	listener         net.Listener
	raft, calls      *concurrent.ConnQueue // accepted connections
	accepting        sync.WaitGroup
	senders          raftSenders
	refusals         *slog.Logger

	client    *http.Client // has one connection to each member
	singleUse *http.Client // see [Address.NewConnection]
	server    *http.Server
	handlers  map[string]Handler

	mu      sync.Mutex
	closed  bool
	running sync.WaitGroup // handlers; none starts after closed is set
}

const processIDLength = 10 // 50 bits

// maxUnusedConnections is the capacity of [Port.Connections]. It is enough for all members to
// connect at the same time.
const maxUnusedConnections = 128

// Open opens a port. Calls of other nodes wait for [Port.Serve].
// The context is only for Open itself.
func Open(ctx context.Context, c Config) (*Port, error) {
	listener, err := c.Network.Listen(ctx, c.Listen)
	if err != nil {
		return nil, fmt.Errorf("listen on peer port: %w", err)
	}

	p := &Port{
		Connections: NewLimit(maxUnusedConnections),
		CallMemory:  NewLimit(max(c.CallBytes, 3*maxRequest)),
		config:      c,
		self: Process{
			RaftID: c.RaftID,
			ID:     rand.Text()[:processIDLength],
			Addr:   cmp.Or(c.Advertise, listener.Addr().String()),
		},
		listener: listener,
		raft:     concurrent.NewConnQueue(listener.Addr()),
		calls:    concurrent.NewConnQueue(listener.Addr()),
		senders: raftSenders{
			disconnected: make(chan struct{}, 1),
			open:         map[string]int{},
			lastRead:     map[string]time.Time{},
		},
		refusals: ratelog.New(c.Log),
		handlers: map[string]Handler{},
	}
	p.open, p.closeConnections = context.WithCancel(context.Background())

	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	p.server = &http.Server{
		Handler:           http.HandlerFunc(p.serveCall),
		Protocols:         protocols,
		ReadHeaderTimeout: 5 * time.Second,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: maxStreams, MaxReadFrameSize: 64 << 10},
		MaxHeaderBytes:    callOverhead / 2,
		ErrorLog:          slog.NewLogLogger(c.Log.Handler(), slog.LevelDebug),
		ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
			return context.WithValue(ctx, connKey{}, conn)
		},
	}

	// The transport has no IdleConnTimeout. With unencrypted HTTP/2, that timeout would make
	// net/http replace busy connections too.
	transport := &http.Transport{
		Protocols: protocols,
		// Pings detect a node that no longer responds.
		// Otherwise calls would queue on a dead connection.
		HTTP2: &http.HTTP2Config{
			SendPingTimeout:  2 * time.Second,
			PingTimeout:      2 * time.Second,
			WriteByteTimeout: 5 * time.Second,
		},
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return p.dial(ctx, address)
		},
	}
	singleUse := transport.Clone()
	singleUse.DisableKeepAlives = true
	p.client = &http.Client{Transport: transport}
	p.singleUse = &http.Client{Transport: singleUse}

	p.accepting.Go(p.accept)
	return p, nil
}

func (p *Port) accept() {
	for {
		conn, err := p.listener.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			p.config.Log.Warn("failed to accept peer connection", "error", err)
			time.Sleep(50 * time.Millisecond) // There are probably no free file descriptors.
			continue
		}
		conn, uncount := p.Connections.Count(p.track(conn))
		p.accepting.Go(func() { p.handshake(conn, uncount) })
	}
}

// Close closes the port and all connections. Call [Port.StopServing] first.
func (p *Port) Close() {
	_ = p.listener.Close()
	p.closeConnections()
	_ = p.raft.Close()
	_ = p.calls.Close()
	p.accepting.Wait()
}

// dialTimeout limits how long it takes to connect to another node. Raft's own timeout is too long:
// after a partition, a new connection succeeds long before the old one has retransmitted its
// packets. Calls need the limit too, because net/http does not cancel a dial when the call that has
// started it is cancelled.
const dialTimeout = 3 * time.Second

// dial connects to the port of another node. The error is an [ErrUnreachable].
func (p *Port) dial(ctx context.Context, address string) (net.Conn, error) {
	if p.open.Err() != nil {
		return nil, fmt.Errorf("node %s %w: %w", address, ErrUnreachable, net.ErrClosed)
	}
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	defer context.AfterFunc(p.open, cancel)()

	conn, err := p.config.Network.Dial(ctx, address)
	if err == nil {
		conn = p.track(conn)
	}
	if err == nil && p.config.TLS != nil {
		conn, err = p.dialTLS(ctx, conn)
	}
	if err != nil {
		return nil, fmt.Errorf("node %s %w: %w", address, ErrUnreachable, err)
	}
	return conn, nil
}

// track returns a connection that is closed with the port.
// Raft and net/http would leave some connections open.
func (p *Port) track(conn net.Conn) net.Conn {
	stop := context.AfterFunc(p.open, func() { _ = conn.Close() })
	return countedConn{Conn: conn, uncount: func() { stop() }}
}
