package peer

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/concurrent"
)

var (
	// ErrUnreachable means that there was no connection to send a call on. Nothing was done.
	ErrUnreachable = errors.New("is unreachable")

	// ErrRefused means that the other node takes no calls from this process. Nothing was done.
	ErrRefused = errors.New("rejected this node")

	// ErrNoResponse means that a call was sent and no complete response came. The other node may
	// have handled the call.
	ErrNoResponse = errors.New("no response")
)

// Call sends a request of up to 4 MiB to a node, and returns the response of its [Handler]. After
// [fault.ErrNotLeader], [ErrUnreachable] and [ErrRefused] nothing was done. After [ErrNoResponse]
// the other node may have handled the call. Other errors come from the handler, or mean that the
// call has not reached one: it was too large or unknown, or the node was overloaded.
func (p *Port) Call(ctx context.Context, to Address, name string, request []byte) ([]byte, error) {
	if len(request) > maxRequest {
		return nil, fmt.Errorf("RPC to node %s: request size of %d bytes exceeds the limit of %d",
			to.HostPort, len(request), maxRequest)
	}

	url := "http://" + to.HostPort + pathPrefix + name
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(request))
	if err != nil {
		return nil, err
	}
	r.Header.Set(headerCluster, p.config.ClusterID())
	r.Header.Set(headerFrom, p.self.String())
	r.Header.Set(headerTo, to.RaftID)

	client := p.client
	if to.NewConnection {
		client = p.singleUse
	}
	response, err := client.Do(r)
	switch {
	case errors.Is(err, ErrUnreachable):
		return nil, err
	case err != nil:
		return nil, fmt.Errorf("RPC to node %s: %w: %w", to.HostPort, ErrNoResponse, err)
	}
	defer response.Body.Close()

	received, err := io.ReadAll(io.LimitReader(response.Body, maxResponse+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("RPC to node %s: %w: %w", to.HostPort, ErrNoResponse, err)
	case len(received) > maxResponse:
		return nil, fmt.Errorf("RPC to node %s: %w could be read: the body exceeds the limit of %d bytes",
			to.HostPort, ErrNoResponse, maxResponse)
	case response.StatusCode == http.StatusOK:
		return received, nil
	case response.StatusCode == http.StatusMisdirectedRequest:
		return nil, fault.ErrNotLeader
	case response.StatusCode == http.StatusForbidden:
		return nil, fmt.Errorf("node %s %w: %w", to.HostPort, ErrRefused, decodeError(received))
	}
	return nil, decodeError(received)
}

// CallLocal calls a handler of this node, without a connection.
func (p *Port) CallLocal(ctx context.Context, name string, request []byte) ([]byte, error) {
	if handler := p.handlers[name]; handler != nil {
		return handler(ctx, request)
	}
	return nil, fmt.Errorf("unknown peer RPC: %s", name)
}

const (
	pathPrefix = "/peer/v1/"

	headerCluster = "Muster-Cluster" // the caller's cluster
	headerFrom    = "Muster-From"    // the caller's [Process]
	headerTo      = "Muster-To"      // the Raft id of the receiver, if the caller knows it

	// maxRequest limits the size of a request. The largest batch that the API accepts takes less
	// than half of it.
	maxRequest = 4 << 20

	// maxResponse limits the size of a response. The response to a batch has all instances that the
	// batch has changed: up to 512, each with up to 64 KiB and the output of its checks.
	maxResponse = 64 << 20

	// maxStreams limits how many calls of one node are in progress.
	maxStreams = 4096

	// callOverhead is the memory that a call takes in addition to its request: its headers, its
	// buffers and a goroutine.
	callOverhead = 8 << 10

	// Requests above smallRequest bytes may use only half of [Port.CallMemory], so that they can't
	// lock out small requests.
	smallRequest = 256 << 10

	// A response of up to smallResponse bytes fits into the buffer of net/http, so its handler
	// never waits for the caller. If the caller is a member, such a response gets no deadline,
	// because setting one costs CPU time in each linearizable read.
	smallResponse = 2 << 10

	// requestTimeout is how long a caller may take to send its request.
	requestTimeout = 10 * time.Second

	// responseTimeout is how long a caller may take to read a response.
	responseTimeout = 10 * time.Second

	// stopTimeout is how long running handlers may delay a stop.
	stopTimeout = time.Second
)

// A Handler handles the calls of other nodes. It may run on many goroutines concurrently. The
// context ends when the caller gives up. The caller gets an equivalent error: with the same
// message, and the same result of [errors.Is] for [fault.ErrNotLeader] and the errors of packages
// fault and registry, and of [fault.IsUnknown].
type Handler = func(ctx context.Context, request []byte) ([]byte, error)

// Handle sets the handler for the calls with a name.
// Set all handlers on one goroutine, before [Port.Serve].
func (p *Port) Handle(name string, h Handler) { p.handlers[name] = h }

// Serve handles calls until [Port.StopServing], and returns nil then.
func (p *Port) Serve() error {
	if err := p.server.Serve(p.calls); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// StopServing refuses new calls, and waits for running handlers until ctx ends, up to 1 s. Then it
// closes their connections, which ends their contexts, and waits for them. It does not use
// [http.Server.Shutdown], which would wait a second for each idle connection.
func (p *Port) StopServing(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, stopTimeout)
	defer cancel()
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()

	done := make(chan struct{})
	go func() {
		p.running.Wait()
		close(done)
	}()
	concurrent.Receive(ctx, done)

	p.client.CloseIdleConnections()
	err := p.server.Close()
	<-done
	return err
}

// startHandler reports whether a handler may run. The caller must call running.Done after it.
func (p *Port) startHandler() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed {
		p.running.Add(1)
	}
	return !p.closed
}

// serveCall handles one call: a POST with the name of the call in the path and the request in the
// body. The status 421 (Misdirected Request) means that nothing was done; the caller gets
// [fault.ErrNotLeader].
func (p *Port) serveCall(w http.ResponseWriter, r *http.Request) {
	from := parseProcess(r.Header.Get(headerFrom))
	isMember := p.config.IsMember != nil && p.config.IsMember(from)
	receive, finish := p.limitCall(w, r, isMember)
	defer finish()
	if p.isOutdated(r.Context()) {
		w.Header().Set("Connection", "close") // The caller opens a new connection, with the current certificates.
	}

	name := strings.TrimPrefix(r.URL.Path, pathPrefix)
	theirCluster := r.Header.Get(headerCluster)
	ownCluster := p.config.ClusterID()
	bothHaveCluster := theirCluster != "" && ownCluster != ""
	if bothHaveCluster && theirCluster != ownCluster {
		err := fmt.Errorf("cluster ID mismatch: receiver is in cluster %s, sender is in %s", ownCluster, theirCluster)
		writeWrongNode(w, http.StatusForbidden, err)
		return
	}
	if ownCluster == "" {
		p.config.RecordCluster(theirCluster, r.RemoteAddr, name)
	}
	if to := r.Header.Get(headerTo); to != "" && to != p.config.RaftID {
		writeWrongNode(w, http.StatusMisdirectedRequest,
			fmt.Errorf("RPC is addressed to node %s, but this is node %s", to, p.config.RaftID))
		return
	}

	handler := p.handlers[name]
	if handler == nil || r.Method != http.MethodPost {
		writeError(w, http.StatusNotFound, fmt.Errorf("unknown peer RPC: %s %s", r.Method, r.URL.Path))
		return
	}
	if err := p.config.Admit(r.Context(), from, name); err != nil {
		writeError(w, http.StatusForbidden, err)
		return
	}
	if !p.startHandler() {
		writeError(w, http.StatusMisdirectedRequest, errors.New("this node is shutting down"))
		return
	}
	defer p.running.Done()

	request, err := receive()
	if err != nil {
		writeError(w, http.StatusBadRequest, err)
		return
	}
	response, err := handler(r.Context(), request)
	if !isMember || len(response) > smallResponse {
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(responseTimeout))
	}
	switch {
	case errors.Is(err, fault.ErrNotLeader):
		writeError(w, http.StatusMisdirectedRequest, err)
	case err != nil:
		writeError(w, http.StatusInternalServerError, err)
	default:
		_, _ = w.Write(response) // fails if the caller is gone
	}
}

func writeError(w http.ResponseWriter, status int, err error) {
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(EncodeError(err)) // fails if the caller is gone
}

// writeWrongNode responds to a call that was meant for another node. It ends the connection after
// the running calls, so that the caller resolves the name of that node again.
func writeWrongNode(w http.ResponseWriter, status int, err error) {
	w.Header().Set("Connection", "close")
	writeError(w, status, err)
}
