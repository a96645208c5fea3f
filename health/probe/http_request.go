package probe

import (
	"cmp"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

const (
	maxBody    = 4 << 10 // how much of a body is evaluated
	maxHeaders = 64 << 10

	// maxReuseInterval is the longest interval at which a check keeps its connection. Many servers
	// and routers close connections that are idle for longer.
	maxReuseInterval = 30 * time.Second

	// maxIdleConns limits the idle connections, because each takes an open file of this node.
	// A check that finds no idle connection opens a new one.
	maxIdleConns = 4096

	// maxTransportAge is how long a transport is used. In Go 1.27, a transport never frees its
	// entry for an address whose last request left no idle connection. Most instances that have
	// stopped leave such an entry.
	maxTransportAge = 10 * time.Minute
)

// transportKind holds the settings of a check that apply to a whole [http.Transport].
type transportKind struct{ grpc, skipVerify bool }

// transports has one transport of each kind.
type transports struct {
	byKind  map[transportKind]*http.Transport
	created time.Time
}

func (p *Prober) newTransports() *transports {
	byKind := map[transportKind]*http.Transport{}
	for _, kind := range []transportKind{{}, {skipVerify: true}, {grpc: true}, {grpc: true, skipVerify: true}} {
		byKind[kind] = p.newTransport(kind)
	}
	return &transports{byKind: byKind, created: time.Now()}
}

// replaceOldTransports replaces the transports after [maxTransportAge].
// Running requests finish with the old ones.
func (p *Prober) replaceOldTransports() {
	old := p.transports.Load()
	if time.Since(old.created) < maxTransportAge || !p.transports.CompareAndSwap(old, p.newTransports()) {
		return
	}
	for kind, t := range old.byKind {
		// A connection for gRPC is idle only just before its single request, so closing it would
		// fail that check.
		if !kind.grpc {
			t.CloseIdleConnections()
		}
	}
}

func (p *Prober) newTransport(kind transportKind) *http.Transport {
	secure := &tls.Config{
		MinVersion:         tls.VersionTLS12,
		RootCAs:            p.config.Roots,
		InsecureSkipVerify: kind.skipVerify,
	}
	protocols := new(http.Protocols)
	if kind.grpc {
		protocols.SetHTTP2(true)
		protocols.SetUnencryptedHTTP2(true)
		secure.NextProtos = []string{"h2"}
	} else {
		protocols.SetHTTP1(true)
	}

	return &http.Transport{
		DialContext:            func(ctx context.Context, _, _ string) (net.Conn, error) { return p.dial(ctx, nil) },
		DialTLSContext:         func(ctx context.Context, _, _ string) (net.Conn, error) { return p.dial(ctx, secure) },
		Protocols:              protocols,
		DisableCompression:     true,
		MaxIdleConns:           maxIdleConns,
		IdleConnTimeout:        2 * maxReuseInterval,
		MaxResponseHeaderBytes: maxHeaders,
		ReadBufferSize:         1 << 10, // The buffers are small, because nearly every check has an idle connection.
		WriteBufferSize:        1 << 10,
	}
}

// roundTrip sends one request. The connection always goes to the target, and the host of the URL is
// used only for the Host header.
func (p *Prober) roundTrip(
	ctx context.Context, t *Target, method string, to *url.URL, header http.Header, body io.Reader,
) (*http.Response, error) {
	var denied error
	trace := &httptrace.ClientTrace{GotConn: func(c httptrace.GotConnInfo) {
		conn := c.Conn
		if secure, ok := conn.(*tls.Conn); ok {
			conn = secure.NetConn()
		}
		if secure, ok := conn.(*mtls.Conn); ok {
			conn = secure.NetConn()
		}
		conn.(*orderlyConn).lastUse.Store(&ctx)

		// The guard checks an address when it is dialed. But a reused connection is not dialed, and
		// another check may have opened it. So it is checked here. Closing it keeps the request
		// from being sent.
		denied = nil
		if c.Reused {
			denied = p.admit(t, conn.RemoteAddr().(*net.TCPAddr).AddrPort())
		}
		if denied != nil {
			_ = c.Conn.Close()
		}
	}}
	request, err := http.NewRequestWithContext(httptrace.WithClientTrace(ctx, trace), method, "", body)
	if err != nil {
		return nil, err
	}

	header.Set(api.HeaderCheck, "1") // This replaces a header of the check with the same name.
	if header["Idempotency-Key"] == nil {
		// A header with a nil value is not sent. It lets net/http retry if the server has closed
		// the idle connection.
		header["Idempotency-Key"] = nil
	}
	request.Header = header
	request.Host = to.Host

	// The transport reuses connections by the host of the URL. That host includes the identity and
	// the server name, because a certificate that was verified for one name says nothing about
	// another name.
	request.URL = new(*to)
	request.URL.Host = net.JoinHostPort(t.Identity+"@"+t.serverName()+"@"+t.Address, t.port())

	isGRPC := t.Check.Type == registry.CheckGRPC
	reusable := !isGRPC && time.Duration(t.Check.Interval) <= maxReuseInterval
	request.Close = t.Close || !reusable

	kind := transportKind{grpc: isGRPC, skipVerify: t.Check.TLSSkipVerify}
	response, err := p.transports.Load().byKind[kind].RoundTrip(request)
	if err != nil {
		if denied != nil {
			return nil, denied
		}
		return nil, err
	}
	return response, nil
}

func (t *Target) url(path string) (*url.URL, error) {
	to, err := url.ParseRequestURI(path)
	if err != nil {
		return nil, err
	}
	to.Scheme = t.scheme()
	to.Host = t.host()
	return to, nil
}

func (t *Target) scheme() string {
	if t.Check.TLS {
		return "https"
	}
	return "http"
}

// host returns the Host header. It omits the default port, as clients do: some proxies compare the
// whole value with a name.
func (t *Target) host() string {
	for name, value := range t.Check.Headers {
		if strings.EqualFold(name, "Host") && value != "" {
			return value
		}
	}
	host := net.JoinHostPort(cmp.Or(t.ServerName, t.Address), t.port())
	return strings.TrimSuffix(host, ":"+defaultPorts[t.scheme()])
}

func (t *Target) serverName() string {
	return cmp.Or(t.ServerName, (&url.URL{Host: t.host()}).Hostname())
}

// discardBody lets the instance finish its response, and closes the body.
// The connection can then be reused.
func discardBody(response *http.Response) {
	// After a switch of protocols, the body is the raw connection, and reading it would ignore the
	// timeout.
	if response.StatusCode != http.StatusSwitchingProtocols {
		_, _ = io.CopyN(io.Discard, response.Body, maxDiscard)
	}
	_ = response.Body.Close()
}
