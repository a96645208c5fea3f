package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/cmd/muster/demo"
	"github.com/musterhq/muster/internal/tracing"
)

const (
	demoNodes = 3

	// demoStartTimeout limits the start of the demo, which normally takes about five seconds.
	demoStartTimeout = time.Minute
)

func (p *program) demo() *cobra.Command {
	var port int
	var allowedHosts domainNames
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run a cluster with sample services, and kill its leader",
		Long: `Run three server processes and eight sample services of a shop on the loopback interface.
The services call each other through the SDK. A live line shows the calls. All data is deleted at exit.

Keys, which are also read from a pipe:
  k  kill the leader with SIGKILL; it restarts after 10 s
  p  pause an instance of payments
  f  make an instance of payments fail with status 500, while its health check passes
  r  repair the paused and the failing instance, and restart a killed node immediately
  g  roll out a good version of payments
  b  roll out a bad version, which fails a fifth of its calls, and watch the rollback
  t  print a recent trace, by preference one with a retry
  q  quit

With OTEL_EXPORTER_OTLP_ENDPOINT, the nodes and the sample services also export their traces.`,
		Args: exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			nodes, err := p.chooseDemoPorts(cmd.Context(), port, allowedHosts)
			if err != nil {
				return err
			}
			tracing.LogErrors(slog.New(slog.NewTextHandler(p.stderr, nil)))
			exporter, err := tracing.Open(cmd.Context())
			if err != nil {
				return &usageError{err}
			}
			defer exporter.Close(cmd.Context())
			fmt.Fprintln(p.stdout, "Starting three nodes and the sample services ...")
			return ignoreIfDone(cmd.Context(), p.runDemo(cmd.Context(), nodes, exporter))
		},
	}
	cmd.Flags().IntVar(&port, "http-port", 0,
		"HTTP port of the first node (default 7300, or 7400, 7500 and so on if ports are in use)")
	cmd.Flags().Var(&allowedHosts, "allowed-host", allowedHostHelp)
	return limitCommonFlags(cmd)
}

// chooseDemoPorts returns nodes with the ports of muster dev. If port is 0, it looks for free ports.
func (p *program) chooseDemoPorts(ctx context.Context, port int, allowedHosts []string) (nodes []*demo.Node, err error) {
	const first, last, step = 7300, 9900, 100
	d := devCommand{nodes: demoNodes, httpPort: port}
	if port == 0 {
		d.httpPort = first
		for d.httpPort < last && checkPorts(ctx, d.listenAddresses()...) != nil {
			d.httpPort += step
		}
		if d.httpPort != first {
			fmt.Fprintf(p.stderr, "The default ports from %d are in use. The demo uses ports from %d.\n", first, d.httpPort)
		}
	}
	if err := d.validate(); err != nil {
		return nil, err
	}
	for i := range d.nodes {
		n := &demo.Node{Name: nodeName(i), AllowedHosts: allowedHosts}
		n.HTTP, n.Peer, n.Gossip, n.DNS = d.addresses(i)
		nodes = append(nodes, n)
	}
	return nodes, checkPorts(ctx, d.listenAddresses()...)
}

// runDemo runs the nodes and the sample services until the user quits or ctx ends.
func (p *program) runDemo(ctx context.Context, nodes []*demo.Node, exporter *tracing.Exporter) (err error) {
	startCtx, cancel := context.WithTimeout(ctx, demoStartTimeout)
	defer cancel()
	cluster, err := demo.StartCluster(startCtx, nodes)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()
	samples, err := demo.StartSamples(startCtx, cluster.URLs(), exporter)
	if err != nil {
		return err
	}
	defer samples.Close(ctx)
	return demo.RunLive(ctx, cluster, samples, p.stdout)
}
