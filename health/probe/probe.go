package probe

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/ipaddr"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

// Target is one check of one instance.
type Target struct {
	Address string // an IP address or a host name
	Port    int
	Check   registry.Check // as returned by [registry.Instance.Normalize]

	// Identity is the service whose certificate the instance must have.
	// If it is not empty, the check runs over mutual TLS.
	Identity string `json:",omitempty"`

	// ServerName is the name for TLS and gRPC. The default is the name in the check's Host header,
	// or else Address.
	ServerName string

	// DisableRedirects makes a redirect fail the check.
	DisableRedirects bool

	// Close closes the connection after an HTTP check. Set it now and then: a process may still
	// serve its old connections although it accepts no new ones.
	Close bool

	// Admit is asked before anything is sent to an address, after name resolution. If it returns
	// false, the address is not used. It must not block, and must be safe for concurrent use. It
	// may be nil.
	Admit func(netip.AddrPort) bool `json:"-"`
}

func (t *Target) port() string { return strconv.Itoa(cmp.Or(t.Check.Port, t.Port)) }

func (t *Target) timeout() time.Duration {
	return min(time.Duration(t.Check.Timeout), registry.MaxCheckTimeout)
}

// Config configures a [Prober].
type Config struct {
	Guard     Guard
	UserAgent string         // for HTTP checks that set no User-Agent header; "muster" if empty
	Roots     *x509.CertPool // the CAs that verify instances; nil means the system's CAs
	Resolver  *net.Resolver  // nil means [net.DefaultResolver]

	// Certificate returns the certificate with which this node checks targets that have an
	// identity. If it is nil, such targets can't be checked.
	Certificate func() (*auth.ServiceCertificate, error)
}

// Prober runs probes. Its methods are safe for concurrent use.
type Prober struct {
	config     Config
	dialer     net.Dialer
	transports atomic.Pointer[transports]
	closing    *semaphore.Weighted // see [maxClosing]
	open       context.Context     // ends with [Prober.Close]
	cancel     context.CancelFunc
}

// New returns a prober. Call [Prober.Close] when it is no longer needed.
func New(c Config) *Prober {
	c.UserAgent = cmp.Or(c.UserAgent, "muster")
	if c.Certificate == nil {
		c.Certificate = func() (*auth.ServiceCertificate, error) { return nil, auth.ErrNoServicesCA }
	}

	p := &Prober{config: c, closing: semaphore.NewWeighted(maxClosing)}
	p.open, p.cancel = context.WithCancel(context.Background())
	p.dialer = net.Dialer{Resolver: c.Resolver, KeepAlive: -1, ControlContext: p.control}
	p.transports.Store(p.newTransports())
	return p
}

// Close closes the idle connections. It does not interrupt running probes.
func (p *Prober) Close() {
	for _, t := range p.transports.Load().byKind {
		t.CloseIdleConnections()
	}
	p.cancel()
}

// Probe checks the target once. It returns after the timeout of the check at the latest.
func (p *Prober) Probe(ctx context.Context, t Target) Result {
	p.replaceOldTransports()

	deadline := time.Now().Add(t.timeout())
	running := runningProbe{target: &t, deadline: deadline}
	probeCtx, cancel := context.WithDeadline(context.WithValue(ctx, probeKey{}, running), deadline)
	defer cancel()

	var r Result
	var err error
	switch t.Check.Type {
	case registry.CheckHTTP:
		r, err = p.probeHTTP(probeCtx, &t)
	case registry.CheckGRPC:
		r, err = p.probeGRPC(probeCtx, &t)
	case registry.CheckTCP:
		r, err = p.probeTCP(probeCtx)
	default:
		r = Result{Outcome: Error, Output: fmt.Sprintf("unknown check type %q", t.Check.Type)}
	}

	switch {
	case err == nil:
		return r
	case ctx.Err() != nil:
		return Result{Outcome: Error, Output: "the check was canceled"}
	default:
		return explain(err, &t)
	}
}

func (p *Prober) probeTCP(ctx context.Context) (Result, error) {
	conn, err := p.dial(ctx, nil)
	if err != nil {
		return Result{}, err
	}
	_ = conn.Close()
	return Result{Outcome: Passed, Output: "connected"}, nil
}

// probeKey is the context key of a [runningProbe].
// The deadline is passed as a value, because package net/http dials with the values of the
// request's context, but without its deadline.
type probeKey struct{}

type runningProbe struct {
	target   *Target
	deadline time.Time
}

// control checks the address that a [net.Dialer] is about to connect to.
func (p *Prober) control(ctx context.Context, _, address string, _ syscall.RawConn) error {
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}
	return p.admit(ctx.Value(probeKey{}).(runningProbe).target, to)
}

var errNotAdmitted = &net.OpError{Op: "dial", Err: errors.New("check postponed by the rate limit")}

// admit returns an error unless both the guard and [Target.Admit] let a check use an address.
func (p *Prober) admit(t *Target, to netip.AddrPort) error {
	if err := p.checkTarget(t, to); err != nil {
		return err
	}
	for _, a := range ipaddr.Destinations(to.Addr()) {
		if t.Admit != nil && !t.Admit(netip.AddrPortFrom(a, to.Port())) {
			return errNotAdmitted
		}
	}
	return nil
}

// dial connects to the target of the running probe before its deadline.
// It uses TLS unless secure is nil.
func (p *Prober) dial(ctx context.Context, secure *tls.Config) (net.Conn, error) {
	running := ctx.Value(probeKey{}).(runningProbe)
	ctx, cancel := context.WithDeadline(ctx, running.deadline)
	defer cancel()

	address := net.JoinHostPort(running.target.Address, running.target.port())
	tcp, err := p.dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	orderly := &orderlyConn{TCPConn: tcp.(*net.TCPConn), prober: p}
	orderly.lastUse.Store(&ctx)

	conn, err := p.startMutualTLS(ctx, orderly, running.target)
	if err != nil || secure == nil {
		return conn, err
	}

	secure = secure.Clone()
	secure.ServerName = running.target.serverName()
	client := tls.Client(conn, secure)
	if err := client.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return client, nil
}

// startMutualTLS secures a connection with mutual TLS. It returns conn itself if the target has no
// identity. After an error, conn is closed.
//
// The listener of every service accepts the certificate of a node. So the handshake verifies the
// identity: a check must reach only the service that has registered it, and never another service
// at that address.
func (p *Prober) startMutualTLS(ctx context.Context, conn net.Conn, t *Target) (net.Conn, error) {
	if t.Identity == "" {
		return conn, nil
	}
	certificate, err := p.config.Certificate()
	if err != nil {
		_ = conn.Close()
		// A dial error gets the outcome Error, because a missing certificate says nothing about the
		// instance.
		return nil, &net.OpError{Op: "dial", Err: err}
	}

	inner := mtls.HTTP1
	if t.Check.Type == registry.CheckGRPC {
		inner = mtls.HTTP2
	}
	secure, err := mtls.FixedIdentity(certificate).Secure(ctx, conn, t.Identity, inner)
	if err != nil {
		return nil, err
	}
	return secure, nil
}
