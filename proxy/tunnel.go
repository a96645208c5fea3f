package proxy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/traffic"
)

// acceptPause is the pause after a listener has failed to accept, for example for lack of file descriptors.
const acceptPause = 100 * time.Millisecond

// duplexConn is a connection whose sending side can be closed alone.
type duplexConn interface {
	net.Conn
	CloseWrite() error
}

// serveTCP connects each connection of a listener to an instance of a service, until the listener is closed.
func (p *Proxy) serveTCP(ctx context.Context, l net.Listener, service string) {
	for {
		caller, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		} else if err != nil {
			p.log.WarnContext(ctx, "can't accept a connection", "service", service, "error", err)
			concurrent.Sleep(ctx, acceptPause)
			continue
		}
		p.running.Go(func() {
			defer func() { _ = caller.Close() }()
			ctx := mesh.WithFilter(ctx, notAt(caller.LocalAddr().(*net.TCPAddr)))
			if instance, err := p.dial(ctx, service, mesh.HostOf(service)); err == nil {
				join(ctx, caller.(duplexConn), instance)
			}
		})
	}
}

// notAt returns a filter that leaves out instances at an address of the proxy. The proxy often has the usual port of a service,
// and would connect to itself without end if an instance were registered with that port and a loopback address.
func notAt(own *net.TCPAddr) string {
	return fmt.Sprintf(`port != %d or (address != %q and address != "localhost")`, own.Port, own.IP)
}

// dial opens and counts the connection of a tunnel. service is empty if the address is that of another host.
func (p *Proxy) dial(ctx context.Context, service, address string) (duplexConn, error) {
	dialing, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	conn, err := p.dialer.DialContext(dialing, "tcp", address)
	p.metrics.tunnels.WithLabelValues(service).Inc()
	if service != "" && ctx.Err() == nil {
		p.client.RecordCall(service, traffic.NotMeasured, err != nil)
	}
	if err != nil {
		if service == "" {
			err = &hostError{address, err}
		}
		p.recordError(ctx, service, address, err)
		return nil, err
	}
	return conn.(duplexConn), nil
}

// join copies in both directions until both have ended, one has failed, or ctx ends. It closes the connections.
func join(ctx context.Context, a, b duplexConn) {
	closeBoth := func() { _, _ = a.Close(), b.Close() }
	defer closeBoth()
	defer context.AfterFunc(ctx, closeBoth)()
	pipe := func(to, from duplexConn) {
		if _, err := io.Copy(to, from); err != nil || to.CloseWrite() != nil {
			closeBoth()
		}
	}
	var back sync.WaitGroup
	back.Go(func() { pipe(a, b) })
	pipe(b, a)
	back.Wait()
}

// connect handles a CONNECT request. Many clients send one even for plain HTTP if http_proxy is set, among them those of gRPC and
// WebSockets, and fetch of Node.js. So the proxy itself serves a tunnel to port 80 of a service, and balances each request in it.
// Other tunnels lead to one instance or host.
func (p *Proxy) connect(w http.ResponseWriter, r *http.Request) {
	ctx, target := r.Context(), url.URL{Host: r.Host}
	service, err := p.destination(ctx, target.Hostname(), r.Header)
	if err == nil && (r.ProtoMajor != 1 || ctx.Value(inTunnelKey{}) != nil) {
		err = fmt.Errorf("%w: CONNECT needs HTTP/1, and can't be sent through a tunnel", errUnsupported)
	}
	if err != nil {
		p.recordError(ctx, service, r.Host, err)
		writeError(w, r, err)
		return
	}
	if service != "" && target.Port() == "80" {
		if caller, err := acceptTunnel(w); err == nil {
			p.tunnels.Put(caller)
		}
		return
	}
	peer, err := p.dial(ctx, service, r.Host)
	if err != nil {
		writeError(w, r, err)
		return
	}
	defer func() { _ = peer.Close() }()
	if caller, err := acceptTunnel(w); err == nil {
		join(ctx, caller, peer)
	}
}

// acceptTunnel confirms a CONNECT request, and takes its connection over.
func acceptTunnel(w http.ResponseWriter) (duplexConn, error) {
	conn, buffer, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return nil, err
	}
	if _, err := io.WriteString(conn, "HTTP/1.1 200 OK\r\n\r\n"); err != nil {
		_ = conn.Close()
		return nil, err
	}
	early, _ := buffer.Peek(buffer.Reader.Buffered())
	return tunnelConn{conn.(duplexConn), io.MultiReader(bytes.NewReader(early), conn)}, nil
}

// tunnelConn is the caller's side of a tunnel. It begins with what the caller has sent before the confirmation.
type tunnelConn struct {
	duplexConn
	reader io.Reader
}

func (c tunnelConn) Read(p []byte) (int, error) { return c.reader.Read(p) }

type inTunnelKey struct{}

// markTunnel is the [http.Server.ConnContext]. Each tunnel in a tunnel would make all reads of its connection slower.
func markTunnel(ctx context.Context, conn net.Conn) context.Context {
	if _, ok := conn.(tunnelConn); ok {
		return context.WithValue(ctx, inTunnelKey{}, true)
	}
	return ctx
}
