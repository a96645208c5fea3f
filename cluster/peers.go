package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/operation"
)

// A Handler answers the calls of other nodes. It may run on many goroutines at once. The context ends when the caller gives
// up. The caller gets an equivalent error: with the same text, and the same result of [errors.Is] for [ErrNotLeader] and the
// errors of packages fault and registry, and of [fault.IsUnknown].
type Handler = func(ctx context.Context, request []byte) ([]byte, error)

// A StreamHandler answers the calls of other nodes with any number of bytes. It may run on many goroutines at once. The
// context ends when the caller gives up. If the handler returns an error, the caller can't read the stream to its end.
type StreamHandler = func(ctx context.Context, request []byte, to io.Writer) error

var (
	// ErrNotLeader means that a node got a request for the leader and is not the leader. Nothing was done. It is the error of
	// package fault, so that handlers can return it without importing this package.
	ErrNotLeader = fault.ErrNotLeader

	// ErrUnreachable means that there was no connection to send a call on. Nothing was done.
	ErrUnreachable = errors.New("can't be reached")

	// ErrNoAnswer means that a call was sent and no complete answer came. The other node may have handled the call.
	ErrNoAnswer = errors.New("no answer")
)

// Handle sets the handler for the calls with a name. It must be called before [Member.Start].
func (m *Member) Handle(name string, h Handler) { m.peers.handlers[name] = h }

// HandleStream is like [Member.Handle], for the calls of [Member.Stream].
func (m *Member) HandleStream(name string, h StreamHandler) { m.peers.streams[name] = h }

// Call sends a request to the node with a Raft id and returns the answer of its [Handler]. After [ErrNotLeader] and
// [ErrUnreachable] nothing was done. After [ErrNoAnswer] the other node may have handled the call. Any other error is that
// of the handler.
func (m *Member) Call(ctx context.Context, raftID, name string, request []byte) ([]byte, error) {
	address, err := m.peerAddress(raftID)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	return m.peers.call(ctx, address, name, request)
}

// Stream is like [Member.Call], for an answer of any length. The caller must close it.
func (m *Member) Stream(ctx context.Context, raftID, name string, request []byte) (io.ReadCloser, error) {
	address, err := m.peerAddress(raftID)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	response, err := m.peers.send(ctx, address, name, request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode == http.StatusOK {
		return response.Body, nil
	}
	defer func() { _ = response.Body.Close() }()
	_, err = readAnswer(response, address)
	return nil, err
}

const (
	peerPrefix = "/peer/v1/"

	headerPeerCluster = "Muster-Cluster" // the caller's cluster
	headerPeerTo      = "Muster-To"      // the Raft id of the receiver, if the caller knows it

	// maxPeerRequest limits the size of a request. The largest batch that the API accepts takes less than half of it.
	maxPeerRequest = 4 << 20

	// maxPeerAnswer limits the size of an answer. The answer to a batch has all instances that the batch has changed: up to
	// 512, each with up to 64 KiB and the output of its checks.
	maxPeerAnswer = 64 << 20

	// maxPeerStreams limits how many calls of one node are in progress.
	maxPeerStreams = 4096

	// streamStallTimeout is how long the receiver of a stream may take for the next part.
	streamStallTimeout = 10 * time.Second
)

// peers sends and answers the calls between nodes. It uses HTTP/2 over the peer port, with one connection for each pair of
// nodes.
type peers struct {
	raftID    string
	clusterID func() string
	hear      func(clusterID, from string) // called for each call of a member while this node has no cluster
	handlers  map[string]Handler
	streams   map[string]StreamHandler
	server    *http.Server
	client    *http.Client

	mu      sync.Mutex
	closed  bool
	running sync.WaitGroup // handlers; none starts after closed is set
}

func newPeers(network Network, raftID string, clusterID func() string, log *slog.Logger) *peers {
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	p := &peers{
		raftID: raftID, clusterID: clusterID, hear: func(string, string) {},
		handlers: map[string]Handler{}, streams: map[string]StreamHandler{},
	}
	p.server = &http.Server{
		Handler:           p,
		Protocols:         protocols,
		ReadHeaderTimeout: 5 * time.Second,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: maxPeerStreams},
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	p.client = &http.Client{Transport: &http.Transport{
		Protocols: protocols,
		// Pings detect a node that no longer answers. Otherwise calls would queue on a dead connection.
		HTTP2: &http.HTTP2Config{
			SendPingTimeout: 2 * time.Second, PingTimeout: 2 * time.Second, WriteByteTimeout: 5 * time.Second,
		},
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) { return dialPeer(ctx, network, address) },
	}}
	return p
}

// dialPeer needs its own timeout: net/http does not cancel a dial with the call that started it, because other calls may use
// the connection.
func dialPeer(ctx context.Context, network Network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	conn, err := network.Dial(ctx, address)
	if err != nil {
		return nil, fmt.Errorf("node %s %w: %w", address, ErrUnreachable, err)
	}
	return conn, nil
}

func (p *peers) serve(listener net.Listener) error {
	if err := p.server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// close waits for running handlers until ctx ends, up to closeTimeout. Then it closes all connections, which ends the
// contexts of the other handlers, and waits for them. [http.Server.Shutdown] would wait a second for each idle connection.
func (p *peers) close(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, closeTimeout)
	defer cancel()
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	done := make(chan struct{})
	go func() { p.running.Wait(); close(done) }()
	select {
	case <-done:
	case <-ctx.Done():
	}
	p.client.CloseIdleConnections()
	err := p.server.Close()
	<-done
	return err
}

// startHandler reports whether a handler may run. The caller must call running.Done after it.
func (p *peers) startHandler() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed {
		p.running.Add(1)
	}
	return !p.closed
}

// ServeHTTP answers one call: a POST with the name of the call in the path and the request in the body. The status 421
// (Misdirected Request) means that nothing was done; the caller gets [ErrNotLeader].
func (p *peers) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name := strings.TrimPrefix(r.URL.Path, peerPrefix)
	theirs, own := r.Header.Get(headerPeerCluster), p.clusterID()
	if theirs != "" && own != "" && theirs != own {
		writePeerError(w, http.StatusForbidden, fmt.Errorf("this node belongs to cluster %s, not to %s", own, theirs))
		return
	}
	if own == "" && !strings.HasPrefix(name, bootstrapPrefix) {
		p.hear(theirs, r.RemoteAddr)
	}
	if to := r.Header.Get(headerPeerTo); to != "" && to != p.raftID {
		writePeerError(w, http.StatusMisdirectedRequest, fmt.Errorf("this is node %s, not %s", p.raftID, to))
		return
	}
	handler, stream := p.handlers[name], p.streams[name]
	if handler == nil && stream == nil || r.Method != http.MethodPost {
		writePeerError(w, http.StatusNotFound, fmt.Errorf("no such call between nodes: %s %s", r.Method, r.URL.Path))
		return
	}
	if !p.startHandler() {
		writePeerError(w, http.StatusMisdirectedRequest, errors.New("this node is stopping"))
		return
	}
	defer p.running.Done()
	request, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxPeerRequest))
	if err != nil {
		writePeerError(w, http.StatusBadRequest, err)
		return
	}
	if stream != nil {
		serveStream(w, r, stream, request)
		return
	}
	answer, err := handler(r.Context(), request)
	switch {
	case errors.Is(err, ErrNotLeader):
		writePeerError(w, http.StatusMisdirectedRequest, err)
	case err != nil:
		writePeerError(w, http.StatusInternalServerError, err)
	default:
		_, _ = w.Write(answer) // fails if the caller is gone
	}
}

func serveStream(w http.ResponseWriter, r *http.Request, h StreamHandler, request []byte) {
	to := &streamWriter{to: w, control: http.NewResponseController(w)}
	err := h(r.Context(), request, to)
	switch {
	case err == nil:
	case to.started:
		panic(http.ErrAbortHandler) // so that the caller does not take the stream for complete
	default:
		writePeerError(w, http.StatusInternalServerError, err)
	}
}

// streamWriter fails if the receiver stops reading.
type streamWriter struct {
	to      io.Writer
	control *http.ResponseController
	started bool
}

func (w *streamWriter) Write(b []byte) (int, error) {
	w.started = true
	if err := w.control.SetWriteDeadline(time.Now().Add(streamStallTimeout)); err != nil {
		return 0, err
	}
	return w.to.Write(b)
}

// call sends a request to the node at an address and returns the answer. If the address includes a Raft id, no other node
// accepts the call. See [Member.Call] for the errors.
func (p *peers) call(ctx context.Context, address, name string, request []byte) ([]byte, error) {
	response, err := p.send(ctx, address, name, request)
	if err != nil {
		return nil, err
	}
	defer func() { _ = response.Body.Close() }()
	return readAnswer(response, address)
}

// send sends a request and returns the response. The caller must close its body.
func (p *peers) send(ctx context.Context, address, name string, request []byte) (*http.Response, error) {
	to := parseServer(address)
	if len(request) > maxPeerRequest {
		return nil, fmt.Errorf("call node %s: the request has %d bytes, and the limit is %d",
			to.PeerAddr, len(request), maxPeerRequest)
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+to.PeerAddr+peerPrefix+name, bytes.NewReader(request))
	if err != nil {
		return nil, err
	}
	if id := p.clusterID(); id != "" {
		r.Header.Set(headerPeerCluster, id)
	}
	if to.RaftID != "" {
		r.Header.Set(headerPeerTo, to.RaftID)
	}
	response, err := p.client.Do(r)
	switch {
	case errors.Is(err, ErrUnreachable):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("call node %s: %w: %w", to.PeerAddr, ErrNoAnswer, err)
	}
	return response, nil
}

func readAnswer(response *http.Response, address string) ([]byte, error) {
	node := parseServer(address).PeerAddr
	answer, err := io.ReadAll(io.LimitReader(response.Body, maxPeerAnswer+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("call node %s: %w: %w", node, ErrNoAnswer, err)
	case len(answer) > maxPeerAnswer:
		return nil, fmt.Errorf("call node %s: %w that can be read: it has more than %d bytes", node, ErrNoAnswer, maxPeerAnswer)
	case response.StatusCode == http.StatusMisdirectedRequest:
		return nil, ErrNotLeader
	case response.StatusCode != http.StatusOK:
		return nil, decodePeerError(answer)
	default:
		return answer, nil
	}
}

// peerError is an error on its way to another node.
type peerError struct {
	Text     string   `json:"text"`
	Code     api.Code `json:"code"`
	Position *int     `json:"position,omitempty"` // of a [operation.Error]
	Index    uint64   `json:"index,omitempty"`    // see [fault.IndexOf]
	Unknown  bool     `json:"unknown,omitempty"`  // see [fault.IsUnknown]
}

func newPeerError(err error) peerError {
	e := peerError{Text: err.Error(), Code: api.ErrorCode(err), Index: fault.IndexOf(err), Unknown: fault.IsUnknown(err)}
	if op, ok := errors.AsType[*operation.Error](err); ok {
		e.Position = &op.Position
	}
	return e
}

func writePeerError(w http.ResponseWriter, status int, err error) {
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(newPeerError(err)) // fails if the caller is gone
}

func decodePeerError(b []byte) error {
	e := new(peerError)
	if err := json.Unmarshal(b, e); err != nil {
		return fmt.Errorf("%w that can be read: %w", ErrNoAnswer, err)
	}
	return e.error()
}

// error returns the equivalent error on this node, or nil if e is nil.
func (e *peerError) error() error {
	if e == nil {
		return nil
	}
	remote := &remoteError{text: e.Text}
	if e.Code != api.CodeInternal {
		remote.kind = e.Code.Err()
	}
	if e.Position != nil {
		remote.kind = &operation.Error{Position: *e.Position, Err: remote.kind}
	}
	if e.Index > 0 {
		remote.kind = fault.AtIndex(remote.kind, e.Index)
	}
	if e.Unknown {
		remote.kind = fault.Unknown(remote.kind)
	}
	return remote
}

// remoteError is an error of another node: its text, and an error of the same kind.
type remoteError struct {
	text string
	kind error
}

func (e *remoteError) Error() string { return e.text }
func (e *remoteError) Unwrap() error { return e.kind }
