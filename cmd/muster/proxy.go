package main

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/tracing"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/proxy"
	"github.com/musterhq/muster/proxy/proxyenv"
	"github.com/musterhq/muster/registry"
)

// proxyGCPercent is the growth of the heap between two garbage collections, unless GOGC is set. The heap of a proxy is
// so small that Go's default of 100 spends a tenth of the CPU time on collections. `make bench-proxy` shows the effect
// on CPU time and memory.
const proxyGCPercent = 300

// proxyFlags are the flags that the commands proxy and run share.
type proxyFlags struct {
	prefix string // of their names

	listen, metricsAddr string
	tcp, allowedHosts   []string
	strategy            choice
	zone, cacheFile     string
	tryTimeout          time.Duration
}

func (f *proxyFlags) addTo(flags *pflag.FlagSet, prefix, listen string) {
	f.prefix = prefix
	flags.StringVar(&f.listen, prefix+"listen", listen, "listen address of the proxy; unless it is on loopback, only services can be called")
	flags.StringSliceVar(&f.tcp, prefix+"tcp", nil,
		"listen on a port, and pass each TCP connection to an instance: `[HOST:]PORT=SERVICE`; can be repeated")
	flags.StringVar(&f.metricsAddr, prefix+"metrics-addr", "", "further listen address that serves only /metrics of the proxy")
	flags.Var((*domainNames)(&f.allowedHosts), "allowed-host", // without the prefix, because errors name this flag
		"domain `name` that requests for the metrics of the proxy may have in the header Host; can be repeated")
	f.strategy = choice{value: lb.Strategies()[0], allowed: lb.Strategies()}
	flags.Var(&f.strategy, prefix+"strategy", "`name` of the strategy that balances requests: "+joinOr(lb.Strategies()))
	flags.DurationVar(&f.tryTimeout, prefix+"try-timeout", 0,
		"longest wait for the response headers of an instance; with 0, only the policy of a service sets a limit")
	annotate(flags, zeroAllowedFlag, prefix+"try-timeout")
	flags.StringVar(&f.cacheFile, prefix+"cache-file", "", "file for known instances and policies, for a start while the registry is down")
}

func (p *program) proxy() *cobra.Command {
	var flags proxyFlags
	var identity identityFlags
	var log logFlags
	var caller string
	var stopTimeout time.Duration
	cmd := &cobra.Command{
		Use:   "proxy",
		Short: "Balance, retry and trace the calls of applications in any language",
		Long: `Accept HTTP requests, WebSockets and gRPC calls, and send each to a healthy instance of the service that its host names.
A service is a host without a dot, such as payments, or [TAG.]NAME.service.muster. On loopback, other hosts are called directly.

The proxy balances, retries and breaks circuits like the Go SDK, and continues to work while the registry is down. Its own errors
have the status 403, 502, 503 or 504 and the header Proxy-Status. The variables OTEL_EXPORTER_OTLP_* turn traces on. For its own
requests and spans, it ignores http_proxy, and an https_proxy that has one of its ports.

After SIGINT or SIGTERM, it refuses new connections and finishes its requests. 'muster run --proxy' starts an application with a proxy.`,
		Example: `  muster proxy --tcp 5432=postgres
  curl --noproxy '*' -H 'Host: payments' http://127.0.0.1:7380/charge
  http_proxy=http://127.0.0.1:7380 curl http://payments/charge`,
		Args: exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if caller != "" && !registry.ValidName(caller) {
				return invalidName("--caller", caller)
			}
			config, err := flags.open(cmd.Context())
			if err != nil {
				return err
			}
			if err := identity.validate(config); err != nil {
				return err
			}
			caller = cmp.Or(caller, identity.name, "proxy")
			p.detachOutput(log.reportLost)
			logger := log.newLogger(p.stderr)
			tracing.LogErrors(logger)
			tracers, stopTracing, err := tracing.Start(cmd.Context(), caller)
			if err != nil {
				return &usageError{err}
			}
			defer stopTracing()
			sdk, err := p.connection.sdkClient(client.Config{
				Caller: caller, CacheFile: flags.cacheFile, Logger: logger, TracerProvider: tracers, Identity: identity.name, IdentityDir: identity.dir,
			})
			if err != nil {
				return err
			}
			defer func() { _ = sdk.Close() }()
			stopIdentity, err := identity.start(cmd.Context(), sdk)
			if err != nil {
				return err
			}
			defer stopIdentity()
			config.Client, config.Tracers, config.Logger = sdk, tracers, logger
			stop, err := startProxy(cmd.Context(), config)
			if err != nil {
				return err
			}
			p.announceProxy(cmd.Context(), config)
			<-cmd.Context().Done()
			logger.Info("the proxy finishes its requests and stops")
			stop(stopTimeout)
			return nil
		},
	}
	cmd.Flags().SortFlags = false
	addSettings(cmd.Flags(), func(settings *pflag.FlagSet) {
		flags.addTo(settings, "", "127.0.0.1:7380")
		settings.StringVar(&flags.zone, "zone", "", "zone whose instances the proxy prefers")
		settings.StringVar(&caller, "caller", "",
			"name of the calling application in the dashboard and in traces (default --identity, or proxy)")
		settings.StringVar(&identity.name, "identity", "",
			"call with mutual TLS as the `service` with this name; the proxy must listen on loopback")
		identity.addTo(settings)
		settings.DurationVar(&stopTimeout, "stop-timeout", 10*time.Second,
			"longest time that a stop waits for requests and connections; 0 closes them immediately")
		annotate(settings, zeroAllowedFlag, "stop-timeout")
		log.addTo(settings, "info")
	})
	limitCommonFlags(cmd, "config", "addr", "token-file", "ca-file", "tls-dir")
	return withPprof(cmd, &flags.allowedHosts)
}

// open returns the configuration of the flags, with open ports.
// Call it before this process sends a request; see [proxyenv.UnsetOwn].
func (f *proxyFlags) open(ctx context.Context) (proxy.Config, error) {
	c := proxy.Config{Strategy: f.strategy.value, Zone: f.zone, TryTimeout: f.tryTimeout, AllowedHosts: f.allowedHosts}
	if f.tryTimeout < 0 {
		return c, usagef("--%stry-timeout must not be negative", f.prefix)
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

// startProxy starts a proxy. The caller must call stop, which waits up to a limit for open connections.
func startProxy(ctx context.Context, c proxy.Config) (stop func(limit time.Duration), err error) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(proxyGCPercent)
	}
	running, err := proxy.Start(c)
	if err != nil {
		return nil, err
	}
	return func(limit time.Duration) {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), limit)
		defer cancel()
		if err := running.Close(closing); err != nil {
			c.Logger.Warn("the stop did not wait any longer", "error", err)
		}
	}, nil
}

// openPorts sets the listeners of a configuration.
func (f *proxyFlags) openPorts(ctx context.Context, c *proxy.Config) (err error) {
	if c.HTTP, err = listenTCP(ctx, f.listen, "--"+f.prefix+"listen"); err != nil {
		return err
	}
	if f.metricsAddr != "" {
		if c.Metrics, err = listenTCP(ctx, f.metricsAddr, "--"+f.prefix+"metrics-addr"); err != nil {
			return err
		}
	}
	c.TCP = map[*net.TCPListener]string{}
	host, _, _ := net.SplitHostPort(f.listen)
	for _, mapping := range f.tcp {
		address, service, err := parseTCPMapping(mapping, host)
		if err != nil {
			return usagef("--%stcp %q: %w", f.prefix, mapping, err)
		}
		listener, err := listenTCP(ctx, address, "--"+f.prefix+"tcp")
		if err != nil {
			return err
		}
		c.TCP[listener] = service
	}
	return nil
}

// announceProxy logs where a proxy listens. With a wrong token or CA it is not ready, but keeps running.
func (p *program) announceProxy(ctx context.Context, c proxy.Config) {
	err := p.connection.checkAccess(ctx)
	if err == nil {
		c.Logger.LogAttrs(ctx, slog.LevelInfo, "the proxy is ready", proxyAddresses(c)...)
		return
	}
	level, message := slog.LevelError, "the proxy has no access to the registry"
	given := p.connection.credentials
	if given.Token == "" && given.TokenFile == "" && given.TLSDir == "" && errors.Is(err, api.ErrUnauthorized) {
		level, message = slog.LevelWarn, "the proxy has no token, so it can call only public services"
	}
	c.Logger.LogAttrs(ctx, level, message, append(proxyAddresses(c), slog.String("error", errorMessage(err)))...)
}

// proxyAddresses says where a proxy listens.
func proxyAddresses(c proxy.Config) []slog.Attr {
	addresses := []slog.Attr{slog.String("address", c.HTTP.Addr().String())}
	tcp := keyValues{}
	for listener, service := range c.TCP {
		tcp[listener.Addr().String()] = service
	}
	if len(tcp) > 0 {
		addresses = append(addresses, slog.String("tcp", tcp.String()))
	}
	if c.Metrics != nil {
		addresses = append(addresses, slog.String("metrics", c.Metrics.Addr().String()))
	}
	return addresses
}

// parseTCPMapping parses [HOST:]PORT=SERVICE.
func parseTCPMapping(text, defaultHost string) (address, service string, err error) {
	address, service, _ = strings.Cut(text, "=")
	if !strings.Contains(address, ":") {
		address = net.JoinHostPort(defaultHost, address)
	}
	_, port, _ := net.SplitHostPort(address)
	if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 || !registry.ValidName(service) {
		return "", "", errors.New("use PORT=SERVICE or HOST:PORT=SERVICE, such as 5432=postgres")
	}
	return address, registry.FoldName(service), nil
}

func listenTCP(ctx context.Context, address, flag string) (*net.TCPListener, error) {
	if _, _, err := net.SplitHostPort(address); err != nil {
		return nil, usagef("%s must be a host with a port, such as 127.0.0.1:7380, not %q", flag, address)
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return nil, listenAddress{address: address, flag: flag}.explain(err)
	}
	return listener.(*net.TCPListener), nil
}
