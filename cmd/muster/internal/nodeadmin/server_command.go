package nodeadmin

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/cmd/muster/internal/ports"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/sdnotify"
	"github.com/musterhq/muster/internal/tracing"
	"github.com/musterhq/muster/registrar/process"
	"github.com/musterhq/muster/registrar/process/systemd"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/memmonitor"
	"github.com/musterhq/muster/store/datadir"
	"github.com/musterhq/muster/store/memlimit"
)

// bootstrapDelay is how long a node listens before it takes part in forming a new cluster. If it
// has lost its disk, other nodes may still have the data of its cluster. They contact its peer port
// at least once a second.
const bootstrapDelay = 2 * time.Second

// Server returns the command 'muster server'. The node reports version as its own.
// Tests replace startNode.
func Server(p *cli.Program, version string, startNode StartFunc) *cobra.Command {
	c := server.Config{Meta: cli.KeyValues{}, FieldNames: FlagNames()}
	var log cli.LogFlags
	var check bool
	cmd := &cobra.Command{
		Use:   "server --data-dir DIR",
		Short: "Run a Muster node",
		Long: `Run a node until it receives SIGINT, SIGTERM or SIGHUP. The node then shuts down gracefully: it transfers
leadership, finishes in-flight requests and exits. A second SIGINT or SIGTERM terminates the process immediately,
without losing acknowledged writes.

If the node is started as root and the data directory belongs to another user, the node switches to that user, provided
that the process is allowed to change its user ID.

With --tls-dir, the node is secure: it serves HTTPS, uses mutual TLS between nodes, encrypts gossip and requires tokens.
Without --tls-dir, the node listens only on the loopback interface unless --insecure is set.`,
		Example: `  muster server --data-dir /var/lib/muster

  # on each of three machines, with its own address and its TLS directory from 'muster tls init'
  muster server --data-dir /var/lib/muster --tls-dir /etc/muster/tls \
      --bootstrap-expect 3 --join 10.0.0.1:7302,10.0.0.2:7302,10.0.0.3:7302 \
      --http-addr 10.0.0.1:7300 --peer-addr 10.0.0.1:7301 --gossip-addr 10.0.0.1:7302`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if c.ID == "" {
				host, err := os.Hostname()
				if err != nil {
					return fmt.Errorf("get hostname: %w; set a name with --node-id", err)
				}
				c.ID = host
			}
			if err := c.Validate(); err != nil {
				return cli.UsageError(err)
			}

			p.DetachOutput(log.ReportLost)
			c.Version = version
			c.Logger = log.NewLogger(p.Stderr)
			warnings, err := c.CheckAddresses()
			if err != nil {
				return cli.UsageError(err)
			}
			for _, w := range warnings {
				c.Logger.Warn("address is probably misconfigured", "problem", w)
			}
			if err := datadir.BecomeOwner(c.DataDir); err != nil {
				return err
			}
			if owner := os.Geteuid(); owner != os.Getuid() {
				c.Logger.Info("switched from root to the owner of the data directory", "user", owner)
			}
			if check {
				return checkServer(cmd.Context(), p, c)
			}

			c.BootstrapDelay = bootstrapDelay
			if len(c.Join) == 0 {
				// Other nodes may have this node in their --join. Such a node contacts it more
				// often while it is alone.
				c.BootstrapDelay /= 2
			}

			c.Metrics = prometheus.NewRegistry()
			memory := memmonitor.New(c.Logger)
			defer memory.Start()()
			c.MemoryLimit = memlimit.Node(memory.Limit())
			if err := errors.Join(
				cluster.ExportRaftMetrics(c.Metrics),
				memory.Register(c.Metrics),
				c.Metrics.Register(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{})),
				c.Metrics.Register(collectors.NewGoCollector()),
			); err != nil {
				return err
			}

			defer concurrent.Start(cmd.Context(), process.ReapOrphans)()
			provider, stopTracing := tracing.Start(cmd.Context(), c.Logger, "muster",
				semconv.ServiceInstanceID(c.ID), semconv.ServiceVersion(c.Version))
			c.TracerProvider = provider
			if err := runServer(cmd.Context(), p, c, startNode); err != nil {
				// stopTracing would wait for the collector of traces, and a failed node must not
				// run on meanwhile.
				return err
			}
			stopTracing()
			return nil
		},
	}
	cmd.Flags().SortFlags = false
	cli.AddSettings(cmd.Flags(), func(settings *pflag.FlagSet) {
		addServerFlags(settings, &c)
		log.AddTo(settings, "info")
	})
	cmd.Flags().BoolVar(&check, "check", false,
		"validate the settings and TLS files, then exit; can be used while the node is running")
	cli.LimitCommonFlags(cmd, "config")
	return ports.WithPprof(cmd, &c.AllowedHosts)
}

// checkServer is the last step of --check. The process is the owner of the data directory by now,
// so it can read only what the node can.
func checkServer(ctx context.Context, p *cli.Program, c server.Config) error {
	if err := ports.CheckLocal(ctx, listenAddresses(c)); err != nil {
		return err
	}
	dir, err := c.OpenTLS()
	if err != nil {
		return err
	}
	checked := "settings"
	if dir != nil {
		checked += " and TLS files"
	}
	_, err = fmt.Fprintf(p.Stdout, "%s for node %s are valid\n", checked, c.ID)
	return err
}

func addServerFlags(flags *pflag.FlagSet, c *server.Config) {
	flags.StringVar(&c.DataDir, "data-dir", "", "directory for the node's Raft log and state (required)")
	flags.StringVar(&c.ID, "node-id", "", "name of the node, unique in the cluster (default hostname)")
	flags.StringVar(&c.HTTPAddr, "http-addr", "127.0.0.1:"+httpPort, "listen address for the API and metrics")
	flags.StringVar(&c.PeerAddr, "peer-addr", "127.0.0.1:"+peerPort,
		"listen address for Raft and requests from other nodes")
	flags.StringVar(&c.GossipAddr, "gossip-addr", "127.0.0.1:"+gossipPort, "listen address for gossip (TCP and UDP)")
	flags.StringVar(&c.DNSAddr, "dns-addr", "", "listen address for DNS over TCP and UDP (default disabled)")
	flags.Var((*cli.DomainNames)(&c.DNSDomains), "dns-domain",
		"`domain` to serve over DNS in addition to .muster and .consul; can be repeated")
	flags.DurationVar(&c.DNSTTL, "dns-ttl", 0, "how long resolvers may cache DNS answers; 0 disables caching")
	cli.AllowZero(flags, "dns-ttl")
	flags.StringVar(&c.AdvertiseHTTP, "advertise-http", "", "address to advertise instead of --http-addr")
	flags.StringVar(&c.AdvertisePeer, "advertise-peer", "", "address to advertise instead of --peer-addr")
	flags.StringVar(&c.AdvertiseGossip, "advertise-gossip", "", "address to advertise instead of --gossip-addr")
	flags.StringVar(&c.TLSDir, "tls-dir", "",
		"enable TLS and tokens, using the certificates and gossip keys in this directory")
	flags.BoolVar(&c.Insecure, "insecure", false, "allow listening on non-loopback addresses without TLS or tokens")
	flags.StringSliceVar((*[]string)(&c.Public), "public", nil,
		"allow reading this `service` without a token; a trailing * matches a prefix; can be repeated")
	flags.DurationVar(&c.ServiceCertTTL, "service-cert-ttl", auth.DefaultServiceValidity,
		"lifetime of service certificates, which limits how long mTLS calls keep working during a registry outage")
	flags.Var((*cli.Networks)(&c.TrustedProxies), "trusted-proxy",
		"address or network of a load balancer whose X-Forwarded-For header is trusted; can be repeated")
	flags.Var((*cli.DomainNames)(&c.AllowedHosts), "allowed-host", cli.AllowedHostHelp)
	flags.StringSliceVar(&c.Join, "join", nil,
		"gossip addresses of the nodes to join; a new node joins only the cluster that these nodes belong to")
	flags.IntVar(&c.BootstrapExpect, "bootstrap-expect", 0,
		"form a new cluster once this many voters have discovered each other (default 1 if --join is not set)")
	flags.BoolVar(&c.NonVoter, "nonvoter", false, "join as a read replica")
	flags.DurationVar(&c.DeadAfter, "dead-after", time.Hour,
		"how long a voter may be unreachable before it is demoted to non-voter; "+
			"it is promoted again when it returns")
	flags.BoolVar(&c.AllowStaleStart, "allow-stale-start", false,
		"serve local reads before the node has caught up with the leader")
	flags.Var((*cli.ByteSize)(&c.DiskReserve), "disk-reserve",
		"keep this much disk space for urgent writes, such as expiries and rollbacks, and reject others "+
			"(default 256MiB or 5% of the disk, whichever is smaller)")
	flags.IntVar(&c.RaftMultiplier, "raft-multiplier", 1, "scale factor for Raft timeouts on slow networks or disks")
	flags.Var((*cli.Networks)(&c.CheckAllow), "check-allow",
		"allow health checks to connect to this network, overriding the default blocklist; "+
			"required for checks that use expect_body; can be repeated")
	flags.Var((*cli.Networks)(&c.CheckDeny), "check-deny",
		"prevent health checks from connecting to this network; overrides --check-allow; can be repeated")
	flags.StringVar(&c.Zone, "zone", "", "zone of the node")
	flags.StringVar(&c.Datacenter, "datacenter", "dc1", "data center of the node")
	flags.Var(cli.KeyValues(c.Meta), "node-meta", "node metadata as key=value; can be repeated")

	// Only tests need these flags, to get snapshots after a few writes.
	flags.Uint64Var(&c.SnapshotThreshold, "snapshot-threshold", 0,
		"log entries between Raft snapshots (default 8192)")
	flags.Uint64Var(&c.TrailingLogs, "trailing-logs", 0, "log entries to keep after a snapshot (default 10240)")
	flags.Lookup("snapshot-threshold").Hidden = true
	flags.Lookup("trailing-logs").Hidden = true
}

func listenAddresses(c server.Config) []ports.Address {
	return []ports.Address{
		{Address: c.HTTPAddr, Flag: "--http-addr", Networks: []string{"tcp"}},
		{Address: c.PeerAddr, Flag: "--peer-addr", Networks: []string{"tcp"}},
		{Address: c.GossipAddr, Flag: "--gossip-addr", Networks: []string{"tcp", "udp"}},
		{Address: c.DNSAddr, Flag: "--dns-addr", Networks: []string{"tcp", "udp"}},
	}
}

// runServer runs a node until ctx ends or the node fails.
func runServer(ctx context.Context, p *cli.Program, c server.Config, startNode StartFunc) error {
	if err := ports.CheckFree(ctx, listenAddresses(c)...); err != nil {
		return err
	}
	n, err := startNode(ctx, c)
	if err != nil {
		return IgnoreIfDone(ctx, err)
	}
	if socket := p.Getenv(sdnotify.SocketVariable); socket != "" {
		notify := func(message string) error { return sdnotify.Send(socket, message) }
		defer concurrent.Start(ctx, func(ctx context.Context) { systemd.Report(ctx, n.Ready, notify, c.Logger) })()
	}
	select {
	case <-ctx.Done():
		return CloseNode(ctx, n)
	case err := <-n.Failed():
		return &NodeError{Err: err}
	}
}
