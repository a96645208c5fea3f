package sidecar

import (
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/cmd/muster/ports"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/proxy"
	"github.com/musterhq/muster/proxy/proxyenv"
	"github.com/musterhq/muster/registry"
)

// ProxyFlags are the flags that the commands proxy and run share.
type ProxyFlags struct {
	Prefix string // of the names of the flags

	TCP          []string // mappings of the form [HOST:]PORT=SERVICE
	AllowedHosts []string
	Zone         string // each command has its own flag for it
	CacheFile    string

	listen      string
	metricsAddr string
	strategy    cli.Choice
	tryTimeout  time.Duration
}

// AddTo adds the flags with a prefix in their names, and with a default for the listen address.
func (f *ProxyFlags) AddTo(flags *pflag.FlagSet, prefix, listen string) {
	f.Prefix = prefix
	flags.StringVar(&f.listen, prefix+"listen", listen,
		"listen address of the proxy; unless it is on loopback, only services can be called")
	flags.StringSliceVar(&f.TCP, prefix+"tcp", nil,
		"listen on a port, and pass each TCP connection to an instance: `[HOST:]PORT=SERVICE`; can be repeated")
	flags.StringVar(&f.metricsAddr, prefix+"metrics-addr", "",
		"further listen address that serves only /metrics of the proxy")
	flags.Var((*cli.DomainNames)(&f.AllowedHosts), "allowed-host", // without the prefix, because errors name this flag
		"domain `name` that requests for the metrics of the proxy may have in the header Host; can be repeated")
	f.strategy = cli.Choice{Value: lb.Strategies()[0], Allowed: lb.Strategies()}
	flags.Var(&f.strategy, prefix+"strategy",
		"`name` of the strategy that balances requests: "+cli.JoinOr(lb.Strategies()))
	flags.DurationVar(&f.tryTimeout, prefix+"try-timeout", 0,
		"longest wait for the response headers of an instance; with 0, only the policy of a service sets a limit")
	cli.AllowZero(flags, prefix+"try-timeout")
	flags.StringVar(&f.CacheFile, prefix+"cache-file", "",
		"file for known instances and policies, for a start while the registry is down")
}

// Open returns the configuration of the flags, with open ports.
// Call it before this process sends a request; see [proxyenv.UnsetOwn].
func (f *ProxyFlags) Open(ctx context.Context) (proxy.Config, error) {
	c := proxy.Config{Strategy: f.strategy.Value, Zone: f.Zone, TryTimeout: f.tryTimeout, AllowedHosts: f.AllowedHosts}
	if f.tryTimeout < 0 {
		return c, cli.Usagef("--%stry-timeout must not be negative", f.Prefix)
	}
	if err := f.openPorts(ctx, &c); err != nil {
		return c, err // The process exits, which closes the other ports.
	}
	proxyenv.UnsetOwn(callerListeners(c))
	return c, nil
}

// callerListeners returns the listeners through which applications call.
func callerListeners(c proxy.Config) (listeners []net.Listener) {
	if c.HTTP != nil {
		listeners = append(listeners, c.HTTP)
	}
	for l := range c.TCP {
		listeners = append(listeners, l)
	}
	return listeners
}

// openPorts sets the listeners of a configuration.
func (f *ProxyFlags) openPorts(ctx context.Context, c *proxy.Config) (err error) {
	if c.HTTP, err = ports.ListenTCP(ctx, f.listen, "--"+f.Prefix+"listen"); err != nil {
		return err
	}
	if f.metricsAddr != "" {
		if c.Metrics, err = ports.ListenTCP(ctx, f.metricsAddr, "--"+f.Prefix+"metrics-addr"); err != nil {
			return err
		}
	}
	c.TCP = map[*net.TCPListener]string{}
	host, _, _ := net.SplitHostPort(f.listen)
	for _, mapping := range f.TCP {
		address, service, err := parseTCPMapping(mapping, host)
		if err != nil {
			return cli.Usagef("--%stcp %q: %w", f.Prefix, mapping, err)
		}
		listener, err := ports.ListenTCP(ctx, address, "--"+f.Prefix+"tcp")
		if err != nil {
			return err
		}
		c.TCP[listener] = service
	}
	return nil
}

// parseTCPMapping parses [HOST:]PORT=SERVICE.
func parseTCPMapping(text, defaultHost string) (address, service string, err error) {
	address, service, _ = strings.Cut(text, "=")
	if !strings.Contains(address, ":") {
		address = net.JoinHostPort(defaultHost, address)
	}
	_, port, _ := net.SplitHostPort(address)
	number, err := strconv.ParseUint(port, 10, 16)
	isPort := err == nil && number != 0
	if !isPort || !registry.ValidName(service) {
		return "", "", errors.New("use PORT=SERVICE or HOST:PORT=SERVICE, such as 5432=postgres")
	}
	return address, registry.FoldName(service), nil
}
