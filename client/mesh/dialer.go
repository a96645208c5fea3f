package mesh

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/breaker"
	"github.com/musterhq/muster/lb"
)

const (
	maxDials    = 4               // of one DialContext
	dialTimeout = 3 * time.Second // for one instance
)

// Dialer opens TCP connections to services by name, for databases, WebSockets and everything else that is not called
// with a [Transport]. It chooses the instance to which it has the fewest open connections. An instance that can't be
// reached is avoided by a circuit breaker. Its methods are safe for concurrent use.
type Dialer struct {
	names    names
	balancer *lb.Balancer
	dialer   net.Dialer
}

// NewDialer returns a dialer for the services of a source, which is usually a client.Client. The options are those of
// package lb, for example for zones; an invalid one returns an error that matches [lb.ErrInvalid]. The dialer starts to
// watch a service when the service is first dialed.
func NewDialer(source lb.Source, opts ...lb.Option) (*Dialer, error) {
	opts = append([]lb.Option{lb.WithBreaker(breaker.DefaultConfig())}, opts...)
	b, err := lb.New("least-connections", source, opts...)
	if err != nil {
		return nil, fmt.Errorf("mesh: %w", err)
	}
	return &Dialer{names: names{source: source}, balancer: b}, nil
}

// DialContext connects to an address, which is a host with or without a port. [WithServices] tells which hosts are
// services by default. The port of a service has no effect, because the registry knows the port of each instance. Other
// hosts, and other networks than TCP, are dialed like with [net.Dialer].
//
// If an instance can't be reached, DialContext tries up to three others. Its errors are those of [Transport.RoundTrip].
// The connection to a service has all methods of a [net.TCPConn]. It counts as open until it is closed, even if the
// instance is removed from the registry.
func (d *Dialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = address
	}
	service := false
	if strings.HasPrefix(network, "tcp") {
		if service, err = d.names.isService(ctx, host); err != nil {
			return nil, fmt.Errorf("mesh: %w", err)
		}
	}
	if !service {
		return d.dialer.DialContext(ctx, network, address)
	}
	return d.dialService(ctx, network, host)
}

func (d *Dialer) dialService(ctx context.Context, network, service string) (net.Conn, error) {
	s := d.balancer.Service(service)
	o := callOptionsOf(ctx)
	var tried lb.Tried
	var failed *TryError
	for tries := 1; ; tries++ {
		call, err := s.Acquire(ctx, lb.Query{Tried: &tried, Zone: o.zone, Filter: o.filter, Stream: true, Dial: true})
		switch {
		case err != nil && failed != nil:
			return nil, failed
		case err != nil:
			return nil, fmt.Errorf("mesh: service %s: %w", service, err)
		}
		i := call.Instance()
		address := net.JoinHostPort(i.Address, strconv.Itoa(i.Port))
		c, result, err := d.dialInstance(ctx, network, address)
		if err == nil {
			connection := &serviceConn{TCPConn: c, call: call}
			connection.call.ResponseStarted(lb.Outcome{Result: lb.Success})
			return connection, nil
		}
		call.Done(lb.Outcome{Result: result, Err: err})
		tried.Add(i.ID)
		failed = &TryError{Service: service, Instance: i.ID, Address: address, Tries: tries, Err: err}
		if tries == maxDials || ctx.Err() != nil {
			return nil, failed
		}
	}
}

// dialInstance connects to an instance. It uses at most half of the remaining time, so that another instance can be tried.
func (d *Dialer) dialInstance(ctx context.Context, network, address string) (*net.TCPConn, lb.Result, error) {
	start, limit := time.Now(), dialTimeout
	if end, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(end)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	c, err := d.dialer.DialContext(ctx, network, address)
	elapsed := time.Since(start) // The dial can notice the deadline before ctx does.
	switch {
	case err == nil:
		return c.(*net.TCPConn), lb.Success, nil
	case (ctx.Err() != nil || elapsed >= limit) && elapsed < lb.FairTime:
		return nil, lb.Neutral, err // The caller had too little time to judge the instance.
	default:
		return nil, lb.Failure, err
	}
}

// Close stops watching the services. Later dials to services fail with [lb.ErrClosed]. Open connections stay open.
func (d *Dialer) Close() error { return d.balancer.Close() }

// serviceConn is a connection to an instance. It embeds a [net.TCPConn], because libraries look for methods such as
// CloseWrite and SyscallConn.
type serviceConn struct {
	*net.TCPConn
	once sync.Once
	call lb.Call
}

// Close closes the connection and tells the balancer.
func (c *serviceConn) Close() error {
	c.once.Do(func() { c.call.Done(lb.Outcome{Result: lb.Neutral}) })
	return c.TCPConn.Close()
}
