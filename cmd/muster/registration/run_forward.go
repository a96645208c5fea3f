package registration

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/cmd/muster/ports"
	"github.com/musterhq/muster/proxy"
	"github.com/musterhq/muster/registrar/process"
	"github.com/musterhq/muster/registry"
)

// startForwarder serves the port of an instance for an application at another address.
// The caller must call stop.
func startForwarder(
	ctx context.Context, sdk *client.Client, i *registry.Instance, application string,
) (stop func(), _ error) {
	host := "" // all addresses of this machine
	if net.ParseIP(i.Address) != nil && process.IsLocal(ctx, i.Address) {
		host = i.Address
	}
	if !hasOwnPort(application, host, i.Port) {
		return nil, cli.Usagef("--forward %s needs a port of its own: "+
			"the application listens there, and this command at --port", application)
	}
	address := net.JoinHostPort(host, strconv.Itoa(i.Port))
	forwarder, err := proxy.StartForwarder(sdk, address, application)
	if err != nil {
		return nil, ports.Address{Address: address, Flag: "--port"}.Explain(err)
	}
	return forwarder.Close, nil
}

// hasOwnPort reports whether the application can listen at its address while the forwarder listens
// at host and port. An empty host means all addresses.
func hasOwnPort(application, host string, port int) bool {
	target, err := net.ResolveTCPAddr("tcp", application)
	if err != nil || target.Port == 0 {
		return false
	}
	sharesHost := host == "" || target.IP.Equal(net.ParseIP(host))
	return !sharesHost || target.Port != port
}

// warnIfExposed warns if callers can reach the application at the address of its instance, which
// bypasses the access rules.
func warnIfExposed(ctx context.Context, p *cli.Program, i *registry.Instance, application string) {
	if application == "" {
		return
	}
	target, err := net.ResolveTCPAddr("tcp", application)
	if err != nil || target.Port == i.Port {
		return
	}

	dialer := net.Dialer{Timeout: time.Second}
	conn, err := dialer.DialContext(ctx, "tcp", net.JoinHostPort(i.Address, strconv.Itoa(target.Port)))
	if err != nil {
		return
	}
	defer func() { _ = conn.Close() }()
	if exposed := conn.RemoteAddr().String(); exposed != target.String() {
		fmt.Fprintf(p.Stderr, "muster: warning: the application also accepts connections at %s, "+
			"without TLS and access rules; make it listen only at %s\n", exposed, application)
	}
}
