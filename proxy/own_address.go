package proxy

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// isOwnHost reports whether a host with a port is the general port, without asking DNS.
func (p *Proxy) isOwnHost(host string) bool {
	address, err := netip.ParseAddrPort(strings.Replace(host, "localhost:", "127.0.0.1:", 1))
	return err == nil && reaches(net.TCPAddrFromAddrPort(address), p.generalAddress)
}

// resolvesToGeneralPort is like [Proxy.isOwnHost], but asks DNS if the port is the same. If that
// fails, [Proxy.checkAddress] still prevents a loop.
func (p *Proxy) resolvesToGeneralPort(address string) bool {
	host, port, _ := net.SplitHostPort(address)
	if port != strconv.Itoa(p.generalAddress.Port) {
		return false
	}
	ctx, cancel := context.WithTimeout(p.lifetime, connectTimeout)
	defer cancel()
	ips, _ := net.DefaultResolver.LookupIP(ctx, "ip", host)
	return slices.ContainsFunc(ips, func(ip net.IP) bool {
		return reaches(&net.TCPAddr{IP: ip, Port: p.generalAddress.Port}, p.generalAddress)
	})
}

type otherHostKey struct{}

// withDestination tells [Proxy.checkAddress] what is dialed. service is empty for another host.
func withDestination(ctx context.Context, service string) context.Context {
	if service == "" {
		return context.WithValue(ctx, otherHostKey{}, true)
	}
	return ctx
}

// newDialer returns a dialer for HTTP connections.
func (p *Proxy) newDialer() *net.Dialer {
	return &net.Dialer{Timeout: connectTimeout, ControlContext: p.beforeConnect}
}

// beforeConnect is the [net.Dialer.ControlContext] of all connections.
func (p *Proxy) beforeConnect(ctx context.Context, _, address string, socket syscall.RawConn) error {
	p.makeRoomAfter(socket)
	return p.checkAddress(ctx, address)
}

// checkAddress sees each address after its name was resolved. The mesh takes its error for a failed
// dial, and tries another instance.
func (p *Proxy) checkAddress(ctx context.Context, address string) error {
	target, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return err
	}
	if isOtherHost := ctx.Value(otherHostKey{}) != nil; isOtherHost {
		// Only local callers reach other hosts. They may use loopback, and the proxy's other ports.
		return refuseLoop(target, p.generalAddress)
	}
	if err := refuseLoop(target, p.addresses...); err != nil {
		return err
	}
	if p.guard == nil {
		return nil
	}
	return p.guard.check(ctx, target.AddrPort().Addr())
}

// refuseLoop returns an error if a target is one of the proxy's listeners. A TCP listener often has
// the usual port of its service. If an instance has that port on this machine, the proxy would
// connect to itself without end.
func refuseLoop(target *net.TCPAddr, own ...*net.TCPAddr) error {
	if slices.ContainsFunc(own, func(listener *net.TCPAddr) bool { return reaches(target, listener) }) {
		return errOwnAddress
	}
	return nil
}

// reaches reports whether a connection to a target arrives at a listener of this machine.
func reaches(target, listener *net.TCPAddr) bool {
	if target.Port != listener.Port {
		return false
	}
	if target.IP == nil || target.IP.IsUnspecified() { // As a target, that means loopback.
		return listener.IP.IsLoopback() || listener.IP.IsUnspecified()
	}
	if !listener.IP.IsUnspecified() {
		return target.IP.Equal(listener.IP)
	}
	return target.IP.IsLoopback() || mayBeLocal(target, net.InterfaceAddrs)
}

// mayBeLocal returns false if a target is known to be on another machine. Tests replace
// listAddresses.
func mayBeLocal(target *net.TCPAddr, listAddresses func() ([]net.Addr, error)) bool {
	local, err := listAddresses()
	if err == nil {
		return slices.ContainsFunc(local, func(a net.Addr) bool {
			network, ok := a.(*net.IPNet)
			return ok && network.IP.Equal(target.IP)
		})
	}
	// The list needs netlink, which systemd's RestrictAddressFamilies can forbid. Binding is only the
	// second choice, because it succeeds for every address on a machine with ip_nonlocal_bind.
	socket, err := net.ListenUDP("udp", &net.UDPAddr{IP: target.IP, Zone: target.Zone})
	if err == nil {
		_ = socket.Close()
	}
	return !errors.Is(err, syscall.EADDRNOTAVAIL)
}
