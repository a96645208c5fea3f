package mesh

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/internal/client/deadpeer"
	"github.com/musterhq/muster/internal/client/mesh/hostname"
	"github.com/musterhq/muster/internal/client/outcome"
	"github.com/musterhq/muster/internal/client/retry"
	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/mtls"
	"github.com/musterhq/muster/registry"
)

// Dialer opens TCP connections to services by name. Use it for databases, WebSockets and any other
// traffic that does not go through a [Transport]. It picks the instance with the fewest open
// connections from this dialer, and uses circuit breakers to avoid unreachable instances. If the
// service's policy has a traffic split, the split applies to connections. A Dialer is safe for
// concurrent use.
type Dialer struct {
	// Base is the underlying dialer. Its Timeout is initially 30 seconds. It must not be modified
	// after the first dial.
	Base net.Dialer

	source   lb.Source
	balancer *lb.Balancer
	watchdog *deadpeer.Watchdog
	counter  *traffic.Counter // nil unless the source reports calls
}

// NewDialer returns a dialer that discovers instances through source, which is usually a
// client.Client. The options configure the load balancer, for example to prefer a zone. If an
// option is invalid, the error matches [lb.ErrInvalid]. The dialer starts watching a service on the
// first dial to that service.
func NewDialer(source lb.Source, opts ...lb.Option) (*Dialer, error) {
	d := &Dialer{
		Base:     net.Dialer{Timeout: dialTimeout},
		source:   source,
		watchdog: deadpeer.New(source.Logger()),
		counter:  traffic.CounterOf(source),
	}
	opts = append([]lb.Option{lb.WithBreaker(breaker.DefaultConfig()), probeWith(d.Base.DialContext)}, opts...)
	var err error
	if d.balancer, err = lb.New("least-connections", source, opts...); err != nil {
		return nil, fmt.Errorf("mesh: %w", err)
	}
	return d, nil
}

// DialContext connects to address, which is a host with an optional port. If the host is a service
// name, DialContext connects to an instance of that service on the instance's registered port, and
// ignores any port in address. Other hosts and non-TCP networks are dialed directly, as with
// [net.Dialer]. See [WithServices] for the default rules that identify service names.
//
// If an instance is unreachable, DialContext tries the remaining instances. If an instance is slow
// to connect, DialContext dials the next one in parallel. The errors are the same as for
// [Transport.RoundTrip].
//
// A plaintext connection to a service has all the methods of [net.TCPConn]. An mTLS connection
// supports CloseWrite and SetLinger. Each connection counts toward its instance's load until you
// close it, even if the instance leaves the registry. If the instance has left discovery and its
// machine stops responding, reads and writes fail within about 30 seconds.
//
// In call statistics and rollouts, a connection counts as one call. It fails if the instance ends
// it before the instance has sent anything, before you have closed it, and within five seconds.
func (d *Dialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	service, ok := hostname.Service(host)
	if !ok || !strings.HasPrefix(network, "tcp") {
		return d.Base.DialContext(ctx, network, address)
	}
	return d.dialService(ctx, network, service, hostname.Tag(host))
}

// DialService opens a TCP connection to an instance of the named service. Unlike
// [Dialer.DialContext], it always treats the name as a service name, even if the name contains
// dots.
func (d *Dialer) DialService(ctx context.Context, service string) (net.Conn, error) {
	return d.dialService(ctx, "tcp", registry.FoldName(service), "")
}

// dialService connects to a service. In the reports to the registry, a connection counts as a call.
// It reports a call without a connection, and a [traffic.Connection] reports the others.
func (d *Dialer) dialService(ctx context.Context, network, service, tag string) (net.Conn, error) {
	conn, err := d.tryInstances(ctx, network, service, tag)
	hasFailed := err != nil && !errors.Is(ctx.Err(), context.Canceled)
	if d.counter != nil && hasFailed {
		if _, tried := errors.AsType[*TryError](err); !tried {
			d.counter.AddTry(service, traffic.NoInstance())
		}
		d.counter.AddCall(service, traffic.NotMeasured, true)
	}
	return conn, err
}

// tryInstances tries each instance at most once.
func (d *Dialer) tryInstances(ctx context.Context, network, service, tag string) (net.Conn, error) {
	o := callOptionsOf(ctx)
	query := lb.Query{
		Tried:  new(lb.Tried),
		Key:    o.key,
		Zone:   o.zone,
		Filter: o.filter,
		Tag:    tag,
		Stream: true,
		Dial:   true,
	}
	startAnother := func() (*dialTry, bool) {
		if ctx.Err() != nil {
			return nil, false
		}
		t, err := d.startTry(ctx, network, service, query)
		return t, err == nil
	}

	next, err := d.startTry(ctx, network, service, query)
	if err != nil {
		return nil, serviceError(service, err)
	}
	var last *dialTry
	for hasNext := true; hasNext; next, hasNext = startAnother() {
		last = connectFirst(next, startAnother)
		if last.conn != nil {
			return last.handOver(), nil
		}
		if last.outcome.IsIdentityFailure() && query.Tried.Len() >= maxRefusedTries {
			break
		}
	}
	return nil, &TryError{
		Service:  service,
		Instance: last.picked.Instance().ID,
		Address:  addressOf(last.picked.Instance()),
		Tries:    query.Tried.Len(),
		Err:      lb.AddCacheError(last.outcome.AsError(), d.source, service),
	}
}

// dialTry is one dial to one instance.
type dialTry struct {
	contender
	dialer  *Dialer
	network string
	service string
	picked  lb.Call
	isRetry bool
	start   time.Time

	conn    net.Conn // nil unless the dial was successful
	outcome outcome.Outcome
}

func (d *Dialer) startTry(ctx context.Context, network, service string, query lb.Query) (*dialTry, error) {
	picked, err := d.balancer.Service(service).Acquire(ctx, query)
	if err != nil {
		return nil, err
	}
	t := &dialTry{
		dialer:  d,
		network: network,
		service: service,
		picked:  picked,
		isRetry: query.Tried.Len() > 0,
		start:   time.Now(),
	}
	t.ctx, t.cancel = context.WithCancelCause(ctx)
	t.slowThreshold = slowAfter(ctx, t.start, slowConnection)
	t.slowAt = t.start.Add(t.slowThreshold)
	query.Tried.Add(picked.Instance().ID)
	return t, nil
}

func (t *dialTry) connect() error {
	defer t.cancel(nil)
	conn, err := t.dialer.connect(t.ctx, t.network, t.service, t.picked.Instance())
	t.outcome = t.judge(err)
	if err != nil {
		t.report(t.outcome)
		t.picked.Done(t.outcome.ForBalancer())
		return t.outcome.AsError()
	}
	t.picked.ResponseStarted(t.outcome.ForBalancer())
	t.conn = conn
	return nil
}

// forReport returns the try without its outcome.
func (t *dialTry) forReport() traffic.Try {
	return traffic.Try{
		Instance: t.picked.Instance(),
		Latency:  traffic.NotMeasured,
		Retry:    t.isRetry,
		Policy:   t.picked.Policy(),
		Keyed:    t.picked.Keyed(),
	}
}

func (t *dialTry) report(o outcome.Outcome) {
	if counter := t.dialer.counter; counter != nil {
		try := t.forReport()
		try.Outcome = o.ForReport()
		counter.AddTry(t.service, try)
	}
}

func (t *dialTry) discard() {
	t.report(outcome.Outcome{Cause: outcome.Lost})
	t.picked.Done(lb.Outcome{Result: lb.Neutral})
	_ = t.conn.Close()
}

// handOver returns the connection for the caller. It ends its call when it is closed.
func (t *dialTry) handOver() net.Conn {
	i := t.picked.Instance()
	peer := deadpeer.Instance{Balancer: t.dialer.balancer, Service: t.service, ID: i.ID}
	t.dialer.watchdog.Watch(t.conn, peer)
	call := connCall{
		report: t.dialer.counter.StartConnection(t.service, t.forReport(), func() bool { return hasEnded(t.conn) }),
		done:   sync.OnceFunc(func() { t.picked.Done(lb.Outcome{Result: lb.Neutral}) }),
	}
	if secure, ok := t.conn.(*mtls.Conn); ok {
		return &secureConn{secure, call}
	}
	return &serviceConn{t.conn.(*net.TCPConn), call}
}

// judge returns the outcome of a dial. An interrupted one counts against the instance only if that
// had enough time.
func (t *dialTry) judge(err error) outcome.Outcome {
	if err == nil {
		return outcome.Outcome{Cause: outcome.Success}
	}
	o := outcome.OfDial(err)
	interruption := context.Cause(t.ctx)
	wasInterrupted := interruption != nil || o.Cause == outcome.Timeout
	switch {
	case !wasInterrupted, o.IsIdentityFailure():
	case errors.Is(interruption, errLostRace):
		o.Cause = outcome.Lost
	case errors.Is(interruption, retry.ErrTryTimeout), time.Since(t.start) >= lb.MinResponseWait:
		o.Cause = outcome.Timeout
	case errors.Is(t.ctx.Err(), context.Canceled):
		o.Cause = outcome.Canceled
	default:
		o.Cause = outcome.Deadline
	}
	return o
}

// connect returns a [*net.TCPConn] or a [*mtls.Conn].
func (d *Dialer) connect(ctx context.Context, network, service string, i *registry.Instance) (net.Conn, error) {
	connect := func() (net.Conn, error) { return d.Base.DialContext(ctx, network, addressOf(i)) }
	id := mtls.IdentityOf(d.source)
	if id == nil || !i.Identity {
		return connect()
	}
	conn, err := id.Dial(ctx, connect, service, mtls.HTTP1)
	if err != nil {
		return nil, err
	}
	return conn, nil
}

func addressOf(i *registry.Instance) string { return net.JoinHostPort(i.Address, strconv.Itoa(i.Port)) }

// Close stops watching services. Subsequent dials to services fail with [lb.ErrClosed]. Existing
// connections stay open.
func (d *Dialer) Close() error { return d.balancer.Close() }
