package sidecar

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"runtime/debug"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/cmd/muster/ports"
	"github.com/musterhq/muster/internal/tracing"
	"github.com/musterhq/muster/proxy"
	"github.com/musterhq/muster/registry"
)

// proxyGCPercent is the growth of the heap between two garbage collections, unless GOGC is set. The
// heap of a proxy is so small that Go's default of 100 spends a tenth of the CPU time on
// collections. `make bench-proxy` shows the effect on CPU time and memory.
const proxyGCPercent = 300

// Proxy returns the command 'muster proxy'.
func Proxy(p *cli.Program) *cobra.Command {
	var flags ProxyFlags
	var identity IdentityFlags
	var log cli.LogFlags
	var caller string
	var stopTimeout time.Duration
	cmd := &cobra.Command{
		Use:   "proxy",
		Short: "Balance, retry and trace the calls of applications in any language",
		Long: `Accept HTTP requests, WebSockets and gRPC calls, and send each to a healthy instance of the service
that its host names. A service is a host without a dot, such as payments, or [TAG.]NAME.service.muster. On loopback,
clients with http_proxy also reach other hosts.

For requests from outside, give each public service a port with --ingress, and point Caddy, nginx or Traefik at it.
There, only the port chooses the service. The general port then opens only with --listen. In --ingress and --tcp,
SERVICE can also be TAG.NAME.service.muster.

The proxy balances, retries and breaks circuits like the Go SDK, and continues to work while the registry is down. Its
own errors have the status 403, 502, 503 or 504 and the header Proxy-Status. The variables OTEL_EXPORTER_OTLP_* turn
traces on. For its own requests and spans, it ignores http_proxy, and an https_proxy that has one of its ports.

After SIGINT or SIGTERM, it refuses new connections and finishes its requests. 'muster run --proxy' starts an
application with a proxy.`,
		Example: `  muster proxy --tcp 5432=postgres
  curl --noproxy '*' -H 'Host: payments' http://127.0.0.1:7380/charge
  http_proxy=http://127.0.0.1:7380 curl http://payments/charge
  muster proxy --identity edge --ingress 8081=shop --ingress 8082=api`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if caller != "" && !registry.ValidName(caller) {
				return cli.InvalidName("--caller", caller)
			}
			config, err := flags.Open(cmd.Context())
			if err != nil {
				return err
			}
			if err := identity.Validate(config); err != nil {
				return err
			}
			caller = cmp.Or(caller, identity.Name, "proxy")

			p.DetachOutput(log.ReportLost)
			logger := log.NewLogger(p.Stderr)
			tracing.LogErrors(logger)
			tracers, stopTracing, err := tracing.Start(cmd.Context(), caller)
			if err != nil {
				return cli.UsageError(err)
			}
			defer stopTracing()

			sdkConfig := client.Config{
				Caller:         caller,
				CacheFile:      flags.CacheFile,
				Logger:         logger,
				TracerProvider: tracers,
				Identity:       identity.Name,
				IdentityDir:    identity.Dir,
			}
			UseCacheDirectory(p, &sdkConfig)
			sdk, err := p.Connection.SDKClient(sdkConfig)
			if err != nil {
				return err
			}
			defer func() { _ = sdk.Close() }()
			stopIdentity, err := identity.Start(cmd.Context(), sdk)
			if err != nil {
				return err
			}
			defer stopIdentity()

			config.Client = sdk
			config.Tracers = tracers
			config.Logger = logger
			stop, err := StartProxy(cmd.Context(), config)
			if err != nil {
				return err
			}
			announceProxy(cmd.Context(), p, config)
			<-cmd.Context().Done()
			logger.Info("the proxy finishes its requests and stops")
			stop(stopTimeout)
			return nil
		},
	}
	cmd.Flags().SortFlags = false
	cli.AddSettings(cmd.Flags(), func(settings *pflag.FlagSet) {
		flags.AddTo(settings, "", "127.0.0.1:7380")
		settings.StringSliceVar(&flags.ingress, "ingress", nil,
			"listen on a port, and pass all HTTP requests to one service: `[HOST:]PORT=SERVICE`; can be repeated")
		settings.StringVar(&flags.Zone, "zone", "", "zone whose instances the proxy prefers")
		settings.StringVar(&caller, "caller", "",
			"name of the calling application in the dashboard and in traces (default --identity, or proxy)")
		settings.StringVar(&identity.Name, "identity", "",
			"call with mutual TLS as the `service` with this name; --listen and --tcp must be on loopback")
		identity.AddTo(settings)
		settings.DurationVar(&stopTimeout, "stop-timeout", 10*time.Second,
			"longest time that a stop waits for requests and connections; 0 closes them immediately")
		cli.AllowZero(settings, "stop-timeout")
		log.AddTo(settings, "info")
	})
	cli.LimitCommonFlags(cmd, "config", "addr", "token-file", "ca-file", "tls-dir")
	return ports.WithPprof(cmd, &flags.AllowedHosts)
}

// StartProxy starts a proxy. The caller must call stop, which waits up to a limit for open
// connections.
func StartProxy(ctx context.Context, c proxy.Config) (stop func(limit time.Duration), err error) {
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

// announceProxy logs where a proxy listens. With a wrong token or CA, it logs that the proxy has no
// access. The proxy keeps running in both cases.
func announceProxy(ctx context.Context, p *cli.Program, c proxy.Config) {
	err := p.Connection.CheckAccess(ctx)
	if err == nil {
		c.Logger.LogAttrs(ctx, slog.LevelInfo, "the proxy is ready", ProxyAddresses(c)...)
		return
	}
	level := slog.LevelError
	message := "the proxy has no access to the registry"
	given := p.Connection.Credentials
	hasCredential := given.Token != "" || given.TokenFile != "" || given.TLSDir != ""
	if !hasCredential && errors.Is(err, api.ErrUnauthorized) {
		level = slog.LevelWarn
		message = "the proxy has no token, so it can call only public services"
	}
	c.Logger.LogAttrs(ctx, level, message, append(ProxyAddresses(c), slog.String("error", cli.ErrorMessage(err)))...)
}

// ProxyAddresses says where a proxy listens.
func ProxyAddresses(c proxy.Config) []slog.Attr {
	var addresses []slog.Attr
	if c.HTTP != nil {
		addresses = append(addresses, slog.String("address", c.HTTP.Addr().String()))
	}
	if len(c.Ingress) > 0 {
		addresses = append(addresses, slog.String("ingress", formatMappings(c.Ingress)))
	}
	if len(c.TCP) > 0 {
		addresses = append(addresses, slog.String("tcp", formatMappings(c.TCP)))
	}
	if c.Metrics != nil {
		addresses = append(addresses, slog.String("metrics", c.Metrics.Addr().String()))
	}
	return addresses
}

func formatMappings(targets map[*net.TCPListener]string) string {
	byAddress := cli.KeyValues{}
	for listener, target := range targets {
		byAddress[listener.Addr().String()] = target
	}
	return byAddress.String()
}
