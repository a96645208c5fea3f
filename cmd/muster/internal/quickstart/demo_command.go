package quickstart

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/cmd/muster/internal/demo"
	"github.com/musterhq/muster/cmd/muster/internal/nodeadmin"
	"github.com/musterhq/muster/cmd/muster/internal/ports"
	"github.com/musterhq/muster/internal/tracing"
)

const (
	demoNodes = 3

	// demoIngressOffset puts the ingress port between the ports of the first two nodes.
	demoIngressOffset = 8

	// demoStartTimeout limits the start of the demo, which normally takes about five seconds.
	demoStartTimeout = time.Minute
)

// Demo returns the command 'muster demo'.
func Demo(p *cli.Program) *cobra.Command {
	var port int
	var allowedHosts cli.DomainNames
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run an interactive demo cluster with sample services",
		Long: `Run three server processes and a sample shop made up of eight services, all on the loopback interface.
The services call each other through the SDK, and a status line shows live call statistics. All data is deleted on exit.

You can open the shop in a browser. Its port is the first node's HTTP port plus 8 (7308 by default).

Keys (also accepted from a pipe):
  k  kill the leader with SIGKILL; it restarts after 10 s
  p  pause an instance of payments
  f  make an instance of payments fail with status 500 while still passing its health check
  r  repair the paused and failing instances, and restart a killed node immediately
  g  roll out a good version of payments
  b  roll out a bad version with a 20% error rate, and watch the rollback
  t  print a recent trace, preferably one with a retry
  q  quit

If OTEL_EXPORTER_OTLP_ENDPOINT is set, the nodes and the sample services also export their traces.`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			layout, err := chooseDemoPorts(cmd.Context(), p, port)
			if err != nil {
				return err
			}
			exporter := tracing.Open(cmd.Context(), slog.New(slog.NewTextHandler(p.Stderr, nil)))
			defer exporter.Close(cmd.Context())
			fmt.Fprintln(p.Stdout, "Starting three nodes and the sample services ...")
			return nodeadmin.IgnoreIfDone(cmd.Context(), runDemo(cmd.Context(), p, layout, allowedHosts, exporter))
		},
	}
	cmd.Flags().IntVar(&port, "http-port", 0,
		"HTTP port of the first node (default 7300, falling back to 7400, 7500 and so on if ports are in use)")
	cmd.Flags().Var(&allowedHosts, "allowed-host", cli.AllowedHostHelp)
	return cli.LimitCommonFlags(cmd)
}

// demoPorts are the ports of muster dev, and an ingress port.
type demoPorts struct{ dev devCommand }

func (d *demoPorts) ingress() string {
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(d.dev.httpPort+demoIngressOffset))
}

func (d *demoPorts) checkFree(ctx context.Context) error {
	ingress := ports.Address{Address: d.ingress(), Flag: "--http-port", Networks: []string{"tcp"}}
	return ports.CheckFree(ctx, append(d.dev.listenAddresses(), ingress)...)
}

func (d *demoPorts) nodes(allowedHosts []string) (nodes []*demo.Node) {
	for i := range d.dev.nodes {
		n := &demo.Node{Name: nodeName(i), AllowedHosts: allowedHosts}
		n.HTTP, n.Peer, n.Gossip, n.DNS = d.dev.addresses(i)
		nodes = append(nodes, n)
	}
	return nodes
}

// chooseDemoPorts returns the ports from a first one on. If that is 0, it looks for free ports.
func chooseDemoPorts(ctx context.Context, p *cli.Program, port int) (*demoPorts, error) {
	const first, last, step = 7300, 9900, 100
	d := &demoPorts{devCommand{nodes: demoNodes, httpPort: port}}
	if port == 0 {
		d.dev.httpPort = first
		for d.dev.httpPort < last && d.checkFree(ctx) != nil {
			d.dev.httpPort += step
		}
		if d.dev.httpPort != first {
			fmt.Fprintf(p.Stderr, "The default ports starting at %d are in use. Using ports starting at %d instead.\n",
				first, d.dev.httpPort)
		}
	}
	if err := d.dev.validate(); err != nil {
		return nil, err
	}
	return d, d.checkFree(ctx)
}

// runDemo runs the nodes and the sample services until the user quits or ctx ends.
func runDemo(
	ctx context.Context, p *cli.Program, layout *demoPorts, allowedHosts []string, exporter *tracing.Exporter,
) (err error) {
	startCtx, cancel := context.WithTimeout(ctx, demoStartTimeout)
	defer cancel()
	cluster, err := demo.StartCluster(startCtx, layout.nodes(allowedHosts))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()
	samples, err := demo.StartSamples(startCtx, cluster.URLs(), exporter)
	if err != nil {
		return err
	}
	defer samples.Close(ctx)

	ingress, err := ports.ListenTCP(ctx, layout.ingress(), "--http-port")
	if err != nil {
		return err
	}
	stopIngress, err := demo.StartIngress(ctx, cluster.URLs(), ingress)
	if err != nil {
		return err
	}
	defer stopIngress()
	return demo.RunLive(ctx, cluster, samples, layout.ingress(), p.Stdout)
}
