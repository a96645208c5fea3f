package probe

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/musterhq/muster/registry"
)

// Target is one check of one instance.
type Target struct {
	Address string // an IP address or a host name
	Port    int
	Check   registry.Check // as returned by [registry.Instance.Normalize]

	// Close closes the connection after an HTTP check. Set it now and then: a process may still serve its old
	// connections although it accepts no new ones.
	Close bool
}

func (t *Target) hostPort() string {
	return net.JoinHostPort(t.Address, strconv.Itoa(cmp.Or(t.Check.Port, t.Port)))
}

func (t *Target) timeout() time.Duration {
	return min(time.Duration(t.Check.Timeout), registry.MaxCheckTimeout)
}

// Config configures a [Prober].
type Config struct {
	Guard     Guard
	UserAgent string         // of HTTP checks that set none; "muster" if empty
	Roots     *x509.CertPool // for the certificates of instances; nil means those of the system
	Resolver  *net.Resolver  // nil means [net.DefaultResolver]
}

// Prober runs probes. Its methods are safe for concurrent use.
type Prober struct {
	config     Config
	dialer     net.Dialer
	transports map[transportKind]*http.Transport
}

// transportKind holds the settings of a check that apply to a whole [http.Transport].
type transportKind struct{ grpc, skipVerify bool }

// New returns a prober. Call [Prober.Close] when it is no longer needed.
func New(c Config) *Prober {
	c.UserAgent = cmp.Or(c.UserAgent, "muster")
	p := &Prober{config: c, transports: map[transportKind]*http.Transport{}}
	p.dialer = net.Dialer{Resolver: c.Resolver, KeepAlive: -1, ControlContext: p.config.Guard.control}
	for _, kind := range []transportKind{{}, {skipVerify: true}, {grpc: true}, {grpc: true, skipVerify: true}} {
		p.transports[kind] = p.newTransport(kind)
	}
	return p
}

// Close closes the idle connections. It does not interrupt running probes.
func (p *Prober) Close() {
	for _, t := range p.transports {
		t.CloseIdleConnections()
	}
}

// Probe checks the target once. It returns after the timeout of the check at the latest.
func (p *Prober) Probe(ctx context.Context, t Target) Result {
	deadline := time.Now().Add(t.timeout())
	probeCtx, cancel := context.WithDeadline(context.WithValue(ctx, dialDeadline{}, deadline), deadline)
	defer cancel()
	var r Result
	var err error
	switch t.Check.Type {
	case registry.CheckHTTP:
		r, err = p.probeHTTP(probeCtx, &t)
	case registry.CheckGRPC:
		r, err = p.probeGRPC(probeCtx, &t)
	case registry.CheckTCP:
		r, err = p.probeTCP(probeCtx, &t)
	default:
		r = Result{Error, fmt.Sprintf("unknown check type %q", t.Check.Type)}
	}
	switch {
	case err == nil:
		return r
	case ctx.Err() != nil:
		return Result{Error, "the check was canceled"}
	default:
		return explain(err, &t)
	}
}

func (p *Prober) probeTCP(ctx context.Context, t *Target) (Result, error) {
	conn, err := p.dial(ctx, t.hostPort(), nil)
	if err != nil {
		return Result{}, err
	}
	_ = conn.Close()
	return Result{Passed, "connected"}, nil
}

// dialDeadline is the context key of a probe's deadline. [http.Transport] dials with the values of the request's
// context, but without its deadline.
type dialDeadline struct{}

// dial opens a connection before the deadline of the probe. It uses TLS unless secure is nil.
func (p *Prober) dial(ctx context.Context, address string, secure *tls.Config) (net.Conn, error) {
	if deadline, ok := ctx.Value(dialDeadline{}).(time.Time); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, deadline)
		defer cancel()
	}
	conn, err := p.dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	if tcp, ok := conn.(*net.TCPConn); ok {
		// Reset the connection on close. Otherwise the kernel keeps it for a minute, which fills its tables if there are
		// thousands of checks.
		_ = tcp.SetLinger(0)
	}
	if secure == nil {
		return conn, nil
	}
	secure = secure.Clone()
	secure.ServerName, _, _ = net.SplitHostPort(address)
	client := tls.Client(conn, secure)
	if err := client.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return client, nil
}
