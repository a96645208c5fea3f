package registration

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/cmd/muster/internal/ports"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/internal/ipaddr"
	"github.com/musterhq/muster/proxy"
	"github.com/musterhq/muster/registrar/process"
	"github.com/musterhq/muster/registry"
)

// forwarderShutdownTimeout is how long callers may take to receive what a child has sent before it
// exited.
const forwarderShutdownTimeout = time.Minute

// parseForward returns the address of --forward. localhost stands for the loopback address with the
// IP version of the instance.
func parseForward(text, instanceAddress string) (netip.AddrPort, error) {
	literal := text
	if port, isLocalhost := strings.CutPrefix(strings.ToLower(text), "localhost:"); isLocalhost {
		literal = net.JoinHostPort(loopbackFor(instanceAddress).String(), port)
	}
	application, err := netip.ParseAddrPort(literal)
	isComplete := err == nil && application.Port() != 0
	if !isComplete || !application.Addr().IsLoopback() {
		return application, cli.Usagef("invalid --forward %q: must be a loopback address "+
			"such as 127.0.0.1:8001, because forwarded traffic is plaintext", text)
	}
	application = netip.AddrPortFrom(application.Addr().Unmap(), application.Port())
	return application, checkIPVersion(application, instanceAddress)
}

// loopbackFor returns ::1 for an IPv6 address, and otherwise 127.0.0.1.
func loopbackFor(address string) netip.Addr {
	if ip, err := netip.ParseAddr(address); err == nil && ip.Unmap().Is6() {
		return netip.IPv6Loopback()
	}
	return netip.MustParseAddr("127.0.0.1")
}

// checkIPVersion returns an error if the forwarder can't connect to the application from the
// address of the instance.
func checkIPVersion(application netip.AddrPort, instanceAddress string) error {
	isIP := net.ParseIP(instanceAddress) != nil
	needed := loopbackFor(instanceAddress)
	if isIP && needed.Is4() != application.Addr().Is4() {
		return cli.Usagef("--forward %s and instance address %s use different IP versions, "+
			"so remote callers could appear local to the application; use --forward %s",
			application, instanceAddress, escape.Word(netip.AddrPortFrom(needed, application.Port()).String()))
	}
	return nil
}

// describeAdmission says which callers get in through the forwarder.
func (r *runFlags) describeAdmission() string {
	text := fmt.Sprintf("port %d accepts only mTLS (use --allow-plain to also accept plaintext during a migration)\n"+
		"muster: any service may connect unless access rules are enforced for %s",
		r.instance.Port, r.service)
	if r.allowPlain {
		text = fmt.Sprintf("port %d accepts both mTLS and plaintext (--allow-plain)\n"+
			"muster: anyone may connect unless access rules are enforced for %s\n"+
			"muster: callers without mTLS cannot connect if the application serves TLS itself "+
			"or uses a server-first protocol",
			r.instance.Port, r.service)
	}
	if proxy.ForwardsFromLoopback {
		text += "\nmuster: warning: on this platform, all callers appear to come from loopback, " +
			"so the application must not trust loopback connections"
	}
	return text
}

// startForwarder serves the port of the instance for the application at --forward.
// The caller must call [runFlags.stopForwarder], unless there is an error.
func (r *runFlags) startForwarder(ctx context.Context, sdk *client.Client) (err error) {
	if r.application, err = parseForward(r.forward, r.expectedAddress(ctx, sdk)); err != nil {
		return err
	}
	i := &r.instance
	host := "" // all addresses of this machine
	if net.ParseIP(i.Address) != nil && ipaddr.IsLocal(ctx, i.Address) {
		host = i.Address
	}
	sharesHost := host == "" || net.ParseIP(host).Equal(r.application.Addr().AsSlice())
	if sharesHost && int(r.application.Port()) == i.Port {
		return cli.Usagef("--forward %s conflicts with --port: the application and this command cannot listen on the "+
			"same address and port; change one of the ports, or set --address to a different local address", r.forward)
	}

	address := net.JoinHostPort(host, strconv.Itoa(i.Port))
	r.forwarder, err = proxy.StartForwarder(ctx, proxy.ForwarderConfig{
		Client:      sdk,
		Listen:      address,
		Application: r.application,
		WatchPort:   r.watchPort,
		HasProxy:    r.withProxy,
	})
	if err != nil {
		return ports.Address{Address: address, Flag: "--port"}.Explain(err)
	}
	return nil
}

// expectedAddress returns the address that the instance will have, or "" if no node tells that
// soon.
func (r *runFlags) expectedAddress(ctx context.Context, sdk *client.Client) string {
	if r.instance.Address != "" {
		return r.instance.Address
	}
	ctx, cancel := context.WithTimeout(ctx, cli.AccessCheckTimeout)
	defer cancel()
	address, _ := sdk.LocalAddress(ctx)
	return address
}

// checkForwarder is [process.Config.CheckForwarder].
func (r *runFlags) checkForwarder(ctx context.Context, i *registry.Instance) error {
	if err := checkIPVersion(r.application, i.Address); err != nil {
		return err
	}
	if err := r.forwarder.Check(ctx); err != nil {
		return err
	}
	return r.exposureCheck().Run(i, r.forwarder.AdmitsPlain())
}

func (r *runFlags) exposureCheck() process.ExposureCheck {
	ip, _ := netip.ParseAddr(r.instance.Address) // For a name, the zero address matches no socket.
	return process.ExposureCheck{
		Application: r.application,
		Forwarder:   netip.AddrPortFrom(ip.Unmap(), uint16(r.instance.Port)),
	}
}

func (r *runFlags) stopForwarder(ctx context.Context) {
	limit := forwarderShutdownTimeout
	if len(r.command) == 0 {
		limit = r.drain // The application goes on, so a connection pool would never become idle.
	}
	closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
	defer cancel()
	r.forwarder.Close(closing)
}
