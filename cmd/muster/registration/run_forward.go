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

// startForwarder serves the port of an instance for an application at another address. The caller must call stop.
func startForwarder(ctx context.Context, sdk *client.Client, i *registry.Instance, application string) (stop func(), _ error) {
	host, port := "", strconv.Itoa(i.Port)
	if net.ParseIP(i.Address) != nil && process.IsLocal(ctx, i.Address) {
		host = i.Address
	}
	target, err := net.ResolveTCPAddr("tcp", application)
	if err != nil || target.Port == 0 || (target.Port == i.Port && (host == "" || target.IP.Equal(net.ParseIP(host)))) {
		return nil, cli.Usagef("--forward %s needs a port of its own: the application listens there, and this command at --port", application)
	}
	address := net.JoinHostPort(host, port)
	forwarder, err := proxy.StartForwarder(sdk, address, application)
	if err != nil {
		return nil, ports.Address{Address: address, Flag: "--port"}.Explain(err)
	}
	return forwarder.Close, nil
}

// warnIfExposed warns if callers can reach the application at the address of its instance, which bypasses the access
// rules.
func warnIfExposed(ctx context.Context, p *cli.Program, i *registry.Instance, application string) {
	target, err := net.ResolveTCPAddr("tcp", application)
	if application == "" || err != nil || target.Port == i.Port {
		return
	}
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", net.JoinHostPort(i.Address, strconv.Itoa(target.Port)))
	if err != nil {
		return
	}
	defer func() { _ = conn.Close() }()
	if exposed := conn.RemoteAddr().String(); exposed != target.String() {
		fmt.Fprintf(p.Stderr, "muster: warning: the application also accepts connections at %s, without TLS and access rules; "+
			"make it listen only at %s\n", exposed, application)
	}
}
