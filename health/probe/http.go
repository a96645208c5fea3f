package probe

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/registry"
)

const (
	maxBody    = 4 << 10 // how much of a body is read
	maxHeaders = 64 << 10

	// maxReuseInterval is the longest interval at which a check keeps its connection. Many servers and routers close
	// connections that are idle for longer.
	maxReuseInterval = 30 * time.Second

	// maxIdleConns limits the idle connections, because each takes an open file of this node. Checks that find none open a new
	// one.
	maxIdleConns = 4096
)

func (p *Prober) newTransport(kind transportKind) *http.Transport {
	secure := &tls.Config{MinVersion: tls.VersionTLS12, RootCAs: p.config.Roots, InsecureSkipVerify: kind.skipVerify}
	protocols := new(http.Protocols)
	if kind.grpc {
		protocols.SetHTTP2(true)
		protocols.SetUnencryptedHTTP2(true)
		secure.NextProtos = []string{"h2"}
	} else {
		protocols.SetHTTP1(true)
	}
	return &http.Transport{
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return p.dial(ctx, address, nil)
		},
		DialTLSContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return p.dial(ctx, address, secure)
		},
		Protocols:              protocols,
		DisableCompression:     true,
		MaxIdleConns:           maxIdleConns,
		IdleConnTimeout:        2 * maxReuseInterval,
		MaxResponseHeaderBytes: maxHeaders,
		ReadBufferSize:         1 << 10, // Nearly every check has an idle connection.
		WriteBufferSize:        1 << 10,
	}
}

// roundTrip sends a request to the target. It calls the transport directly, because an [http.Client] follows redirects.
func (p *Prober) roundTrip(
	ctx context.Context, t *Target, method, path string, header http.Header, body io.Reader,
) (*http.Response, error) {
	to, err := url.ParseRequestURI(path)
	if err != nil {
		return nil, err
	}
	to.Scheme, to.Host = "http", t.hostPort()
	if t.Check.TLS {
		to.Scheme = "https"
	}
	request, err := http.NewRequestWithContext(ctx, method, "", body)
	if err != nil {
		return nil, err
	}
	header.Set(api.HeaderCheck, "1") // This replaces a header of the check with the same name.
	request.URL, request.Host, request.Header = to, t.host(), header
	request.Close = t.Close || t.Check.Type == registry.CheckGRPC || time.Duration(t.Check.Interval) > maxReuseInterval
	if header["Idempotency-Key"] == nil {
		header["Idempotency-Key"] = nil // This is not sent. It allows a retry if the server has closed the idle connection.
	}
	return p.transports[transportKind{t.Check.Type == registry.CheckGRPC, t.Check.TLSSkipVerify}].RoundTrip(request)
}

// host returns the Host header. It omits the default port, as clients do: some proxies compare the whole value with a name.
func (t *Target) host() string {
	if t.Check.TLS {
		return strings.TrimSuffix(t.hostPort(), ":443")
	}
	return strings.TrimSuffix(t.hostPort(), ":80")
}

func (p *Prober) probeHTTP(ctx context.Context, t *Target) (Result, error) {
	header := http.Header{"User-Agent": {p.config.UserAgent}}
	for name, value := range t.Check.Headers {
		header.Set(name, value)
	}
	// A reused connection is not dialed, and another check may have opened it. Closing it keeps the request from being sent.
	var denied error
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(c httptrace.GotConnInfo) {
		if denied = nil; c.Reused {
			denied = p.admit(t, c.Conn.RemoteAddr().(*net.TCPAddr).AddrPort())
		}
		if denied != nil {
			_ = c.Conn.Close()
		}
	}})
	response, err := p.roundTrip(ctx, t, t.Check.Method, t.Check.Path, header, nil)
	if err != nil {
		return Result{}, cmp.Or(denied, err)
	}
	defer func() { _ = response.Body.Close() }()
	r := evaluateStatus(response.StatusCode, t.Check.ExpectStatus)
	if !r.Outcome.Good() || response.StatusCode == http.StatusSwitchingProtocols {
		return r, nil
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, maxBody+1)) // A body that ends here lets the connection be reused.
	if err != nil {
		return Result{}, err
	}
	if !bytes.Contains(body[:min(len(body), maxBody)], []byte(t.Check.ExpectBody)) {
		return Result{Failed, fmt.Sprintf("%s, but the first %d bytes of the body lack the expected string", r.Output, maxBody)}, nil
	}
	return r, nil
}

// evaluateStatus compares a status code with the expected one. If that is 0, any code from 200 to 299 passes.
func evaluateStatus(code, expected int) Result {
	output := strings.TrimSpace(fmt.Sprintf("%d %s", code, http.StatusText(code)))
	switch {
	case code == expected, expected == 0 && code >= 200 && code <= 299:
		return Result{Passed, output}
	case code == http.StatusTooManyRequests:
		return Result{Warning, output}
	case code >= 300 && code <= 399:
		return Result{Failed, output + "; redirects are not followed"}
	case expected != 0:
		return Result{Failed, fmt.Sprintf("%s instead of %d", output, expected)}
	default:
		return Result{Failed, output}
	}
}
