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
	"github.com/musterhq/muster/cmd/muster/cli"
	"github.com/musterhq/muster/cmd/muster/ports"
	"github.com/musterhq/muster/internal/concurrent"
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
	c := server.Config{Meta: cli.KeyValues{}}
	var log cli.LogFlags
	var check bool
	cmd := &cobra.Command{
		Use:   "server --data-dir DIR",
		Short: "Run one node",
		Long: `Run one node until SIGINT, SIGTERM or SIGHUP. The node then transfers leadership, finishes its requests
and exits. A second SIGINT or SIGTERM terminates the process immediately, without loss of acknowledged writes.

If root starts the node and the data directory belongs to another user, the node runs as this user, if root may change
its user.

With --tls-dir, the node is secure: it has HTTPS, mutual TLS between nodes, encrypted gossip and tokens. Without it,
the node listens only on the loopback interface, unless --insecure is set.`,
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
					return fmt.Errorf("read the host name: %w; set a name with --node-id", err)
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
				c.Logger.Warn(w)
			}
			if err := datadir.BecomeOwner(c.DataDir); err != nil {
				return err
			}
			if owner := os.Geteuid(); owner != os.Getuid() {
				c.Logger.Info("this process of root continues as the owner of the data directory", "user", owner)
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
			tracing.LogErrors(c.Logger)
			provider, stopTracing, err := tracing.Start(cmd.Context(), "muster",
				semconv.ServiceInstanceID(c.ID), semconv.ServiceVersion(c.Version))
			if err != nil {
				return cli.UsageError(err)
			}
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
		"check the settings and the TLS files, and exit; also works while the node runs")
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
	checked := "the settings"
	if dir != nil {
		checked += " and the TLS files"
	}
	_, err = fmt.Fprintf(p.Stdout, "%s of node %s are valid\n", checked, c.ID)
	return err
}

func addServerFlags(flags *pflag.FlagSet, c *server.Config) {
	flags.StringVar(&c.DataDir, "data-dir", "", "directory for the log and the state of the node (required)")
	flags.StringVar(&c.ID, "node-id", "", "name of the node, unique in the cluster (default host name)")
	flags.StringVar(&c.HTTPAddr, "http-addr", "127.0.0.1:"+httpPort, "listen address for the API and metrics")
	flags.StringVar(&c.PeerAddr, "peer-addr", "127.0.0.1:"+peerPort,
		"listen address for Raft and requests of other nodes")
	flags.StringVar(&c.GossipAddr, "gossip-addr", "127.0.0.1:"+gossipPort, "listen address for gossip, TCP and UDP")
	flags.StringVar(&c.DNSAddr, "dns-addr", "", "listen address for DNS, TCP and UDP (default no DNS)")
	flags.Var((*cli.DomainNames)(&c.DNSDomains), "dns-domain", cli.DNSDomainHelp)
	flags.DurationVar(&c.DNSTTL, "dns-ttl", 0, "how long resolvers may keep a DNS answer; 0 means not at all")
	cli.AllowZero(flags, "dns-ttl")
	flags.StringVar(&c.AdvertiseHTTP, "advertise-http", "", "address that others use instead of --http-addr")
	flags.StringVar(&c.AdvertisePeer, "advertise-peer", "", "address that others use instead of --peer-addr")
	flags.StringVar(&c.AdvertiseGossip, "advertise-gossip", "", "address that others use instead of --gossip-addr")
	flags.StringVar(&c.TLSDir, "tls-dir", "",
		"enable TLS and tokens, with the certificates and gossip keys in this directory")
	flags.BoolVar(&c.Insecure, "insecure", false, "listen on other addresses than loopback without TLS and tokens")
	flags.StringSliceVar((*[]string)(&c.Public), "public", nil,
		"`service` whose instances callers without a token may read, or a prefix with *; can be repeated")
	flags.DurationVar(&c.ServiceCertTTL, "service-cert-ttl", auth.DefaultServiceValidity,
		"how long the certificates of services last, and so how long the registry may be down")
	flags.Var((*cli.Networks)(&c.TrustedProxies), "trusted-proxy",
		"address or network of a load balancer whose header X-Forwarded-For names the client; can be repeated")
	flags.Var((*cli.DomainNames)(&c.AllowedHosts), "allowed-host", cli.AllowedHostHelp)
	flags.StringSliceVar(&c.Join, "join", nil,
		"gossip addresses of other nodes; a new node joins only a cluster that responds there")
	flags.IntVar(&c.BootstrapExpect, "bootstrap-expect", 0,
		"form a new cluster when this many voters have found each other (default 1 without --join)")
	flags.BoolVar(&c.NonVoter, "nonvoter", false, "join as a read replica")
	flags.DurationVar(&c.DeadAfter, "dead-after", time.Hour,
		"a node that the leader can't reach for this long loses its vote until it returns")
	flags.BoolVar(&c.AllowStaleStart, "allow-stale-start", false,
		"serve local reads before the node has caught up with the leader")
	flags.Var((*cli.ByteSize)(&c.DiskReserve), "disk-reserve",
		"refuse writes if less disk space is free, for example 256MiB (default the smaller of 5% and 256MiB)")
	flags.IntVar(&c.RaftMultiplier, "raft-multiplier", 1, "multiplies the timeouts of Raft, for slow networks or disks")
	flags.Var((*cli.Networks)(&c.CheckAllow), "check-allow",
		"network that health checks may reach even if it is denied by default, "+
			"and in which expect_body works; can be repeated")
	flags.Var((*cli.Networks)(&c.CheckDeny), "check-deny",
		"network that health checks must not reach; overrides --check-allow; can be repeated")
	flags.StringVar(&c.Zone, "zone", "", "zone of the node")
	flags.StringVar(&c.Datacenter, "datacenter", "dc1", "data center of the node")
	flags.Var(cli.KeyValues(c.Meta), "node-meta", "metadata of the node; can be repeated")

	// Only tests need these flags, to get snapshots after a few writes.
	flags.Uint64Var(&c.SnapshotThreshold, "snapshot-threshold", 0,
		"log entries between two Raft snapshots (default 8192)")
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
	if socket := p.Getenv("NOTIFY_SOCKET"); socket != "" {
		notify := func(message string) error { return systemd.Notify(socket, message) }
		defer concurrent.Start(ctx, func(ctx context.Context) { systemd.Report(ctx, n.Ready, notify, c.Logger) })()
	}
	select {
	case <-ctx.Done():
		return CloseNode(ctx, n)
	case err := <-n.Failed():
		return &NodeError{Err: err}
	}
}
