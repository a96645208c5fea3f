package pool

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"golang.org/x/net/http/httpguts"
	"golang.org/x/net/http2"
)

// Target says what a connection must be like. Requests with different targets can't share one.
type Target struct {
	ServerName string // for TLS; empty for the scheme http
	OnlyHTTP1  bool   // whether TLS must not negotiate HTTP/2
}

// TargetOf returns the target of a request.
func TargetOf(r *http.Request) Target {
	if r.URL.Scheme != "https" {
		return Target{}
	}
	isWebSocket := strings.EqualFold(r.Header.Get("Upgrade"), "websocket")
	return Target{ServerName: r.URL.Hostname(), OnlyHTTP1: isWebSocket}
}

// Socket opens the connection beneath HTTP.
type Socket struct {
	Dial   func(context.Context) (net.Conn, error)
	HasTLS bool // whether Dial also does the TLS handshake for the scheme https
}

// DialClientConn returns an [http.ClientConn] with the settings of a transport, except for its
// proxy and its dial functions.
func DialClientConn(ctx context.Context, settings *http.Transport, target Target, socket Socket) (Conn, error) {
	c := &clientConn{}
	t := copySettings(settings, target)
	t.DialContext = func(ctx context.Context, _, _ string) (_ net.Conn, err error) {
		c.socket, err = socket.Dial(ctx)
		return c.socket, err
	}
	if socket.HasTLS {
		t.DialTLSContext = t.DialContext
	}
	scheme := "http"
	if target.ServerName != "" {
		scheme = "https"
	}

	var err error
	c.ClientConn, err = t.NewClientConn(ctx, scheme, net.JoinHostPort(target.ServerName, ""))
	if e, ok := errors.AsType[tls.RecordHeaderError](err); ok && string(e.RecordHeader[:]) == "HTTP/" {
		return nil, http.ErrSchemeMismatch // as http.Client does, but only for an error that is not wrapped
	}
	if err != nil {
		return nil, err
	}
	c.multiplexed = c.Available() > 1 && !t.DisableKeepAlives
	return c, nil
}

// copySettings returns a transport for one connection.
func copySettings(settings *http.Transport, target Target) *http.Transport {
	t := settings.Clone()
	t.Proxy = nil
	t.DialTLSContext = nil
	t.DialTLS = nil       //nolint:staticcheck // It is deprecated, but net/http still uses it.
	t.MaxConnsPerHost = 0 // The pool applies it.
	if t.TLSClientConfig == nil {
		t.TLSClientConfig = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	t.TLSClientConfig.NextProtos = slices.Clone(t.TLSClientConfig.NextProtos) // net/http changes it in place.

	if t.Protocols == nil || target.OnlyHTTP1 {
		disablesHTTP2 := t.TLSNextProto != nil && t.TLSNextProto["h2"] == nil
		t.Protocols = new(http.Protocols)
		t.Protocols.SetHTTP1(true)
		t.Protocols.SetHTTP2(!disablesHTTP2 && !target.OnlyHTTP1)
	}
	if target.OnlyHTTP1 {
		t.TLSClientConfig.NextProtos = nil
	}
	t.TLSNextProto = nil // After http2.ConfigureTransports, its functions belong to the original.
	return t
}

// clientConn is a [Conn] of net/http.
//
// It does not use [http.ClientConn.Reserve]. If a server's first SETTINGS allow fewer streams than
// are reserved, the reserved requests wait for each other without end.
type clientConn struct {
	*http.ClientConn
	socket      net.Conn
	multiplexed bool
	maxStreams  atomic.Int64 // as last seen
}

func (c *clientConn) Multiplexed() bool { return c.multiplexed }

func (c *clientConn) NetConn() net.Conn { return c.socket }

func (c *clientConn) Capacity() int {
	if c.Err() != nil { // An HTTP/2 connection that was never used has streams available even then.
		return 0
	}
	available := c.Available()
	if !c.multiplexed {
		return available
	}
	inFlight := c.InFlight()
	if available > 0 {
		c.maxStreams.Store(int64(available + inFlight))
	}
	// net/http counts a stream a little longer than the pool. So a full connection keeps its
	// capacity, or a waiter would miss the stream that has just ended.
	maxStreams := int(c.maxStreams.Load())
	if isShuttingDown := available == 0 && inFlight < maxStreams; isShuttingDown {
		return 0
	}
	return maxStreams
}

func (c *clientConn) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := c.ClientConn.RoundTrip(r)
	if err != nil {
		return nil, c.explain(r, err)
	}
	return response, nil
}

// meanings has errors that net/http does not export. If a text changes, such a request counts as
// sent, which is safe.
var meanings = map[string]error{
	"http2: Transport received Server's graceful shutdown GOAWAY": ErrStreamRefused,
	"http2: client conn not usable":                               ErrStreamRefused,
	"http2: client conn could not be established":                 ErrStale,
	"http: server closed idle connection":                         io.EOF,
}

// explain adds an error of this package to one of net/http, if one applies.
func (c *clientConn) explain(r *http.Request, err error) error {
	if meaning := meanings[err.Error()]; meaning != nil {
		return fmt.Errorf("%w: %w", meaning, err)
	}
	reset, isReset := errors.AsType[http2.StreamError](err)
	switch {
	case isReset && reset.Code == http2.ErrCodeRefusedStream:
		return fmt.Errorf("%w: %w", ErrStreamRefused, err)
	case isReset:
		return fmt.Errorf("%w: %w", ErrStreamReset, err)
	case c.hasRejected(r, err):
		return fmt.Errorf("%w: %w", ErrInvalidRequest, err)
	}
	if mistake := invalidRequestReason(r); mistake != "" {
		return fmt.Errorf("%w: %s", ErrInvalidRequest, mistake)
	}
	return err
}

// hasRejected reports whether net/http has refused to send a request, for example for an invalid
// header. That is the case if the connection still works, and nothing has interrupted the request.
func (c *clientConn) hasRejected(r *http.Request, err error) bool {
	_, isNetworkOrTimeout := errors.AsType[net.Error](err)
	interrupted := isNetworkOrTimeout || r.Context().Err() != nil
	return !interrupted && c.Capacity() > 0
}

// invalidRequestReason returns what is wrong with a request, or "". It knows the mistakes that
// net/http finds only while it writes HTTP/1. net/http then closes the connection, and may report
// only that.
func invalidRequestReason(r *http.Request) string {
	isControl := func(c rune) bool { return c < ' ' || c == 0x7f }
	if strings.ContainsFunc(r.URL.RequestURI(), isControl) {
		return "URL contains a control character"
	}
	if r.Body == nil && r.ContentLength != 0 {
		return "ContentLength is set but Body is nil"
	}
	if _, err := httpguts.PunycodeHostPort(r.Host); err != nil {
		return "malformed host"
	}
	for _, name := range []string{"Content-Length", "Trailer", "Transfer-Encoding"} {
		if _, isTrailer := r.Trailer[name]; isTrailer {
			return name + " is not allowed as a trailer"
		}
	}
	return ""
}
