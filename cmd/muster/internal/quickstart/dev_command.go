package quickstart

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cluster/membership"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/cmd/muster/internal/demo"
	"github.com/musterhq/muster/cmd/muster/internal/nodeadmin"
	"github.com/musterhq/muster/cmd/muster/internal/ports"
	"github.com/musterhq/muster/internal/tracing"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/memmonitor"
	"github.com/musterhq/muster/store/datadir"
	"github.com/musterhq/muster/store/memlimit"
)

const (
	portStep     = 10 // between the ports of two nodes
	portsPerNode = 4  // for HTTP, Raft, gossip and DNS
	maxPort      = 65535

	// devReadyTimeout limits how long the nodes may take to elect a leader.
	// About one second is normal.
	devReadyTimeout = 30 * time.Second
)

// devCommand has the flags of muster dev, and what its nodes share.
type devCommand struct {
	version   string // of this binary
	startNode nodeadmin.StartFunc

	nodes    int
	httpPort int
	dataDir  string
	secure   bool
	log      cli.LogFlags

	allowedHosts []string

	tls devTLSDir // "" unless secure is set

	memory   memlimit.Node     // of each node
	exporter *tracing.Exporter // nil if traces are off
}

// Dev returns the command 'muster dev'. The nodes report version as their own.
// Tests replace startNode.
func Dev(p *cli.Program, version string, startNode nodeadmin.StartFunc) *cobra.Command {
	d := devCommand{version: version, startNode: startNode}
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a local development cluster",
		Long: `Run a cluster on the loopback interface in a single process. These are real nodes that run Raft over TCP.

Each node uses four consecutive ports, for HTTP, Raft, gossip and DNS. By default, the first node's ports start at 7300,
the second node's at 7310, and so on.`,
		Example: `  muster dev
  muster dev --nodes 1 --data-dir data`,
		Args: cli.ExactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := d.validate(); err != nil {
				return err
			}
			p.DetachOutput(d.log.ReportLost)
			return runDev(cmd.Context(), p, &d)
		},
	}
	flags := cmd.Flags()
	flags.IntVar(&d.nodes, "nodes", 3, "number of nodes")
	flags.IntVar(&d.httpPort, "http-port", 7300, "HTTP port of the first node; use 0 to pick a free port for each node")
	cli.AllowZero(flags, "http-port")
	flags.StringVar(&d.dataDir, "data-dir", "",
		"directory for node data (defaults to a temporary directory that is deleted on exit)")
	flags.BoolVar(&d.secure, "secure", false, "run a secure cluster with TLS and tokens")
	flags.Var((*cli.DomainNames)(&d.allowedHosts), "allowed-host", cli.AllowedHostHelp)
	d.log.AddTo(flags, "error")
	return cli.LimitCommonFlags(cmd)
}

func (d *devCommand) validate() error {
	if d.nodes < 1 || d.nodes > membership.MaxInitialVoters {
		return cli.Usagef("invalid --nodes %d: must be between 1 and %d", d.nodes, membership.MaxInitialVoters)
	}
	last := d.httpPort + (d.nodes-1)*portStep + portsPerNode - 1
	if d.httpPort < 0 || last > maxPort {
		return cli.Usagef("invalid --http-port: the nodes would use ports %d to %d, outside the range 1 to 65535",
			d.httpPort, last)
	}
	return nil
}

// runDev runs the cluster until ctx ends or a node fails.
func runDev(ctx context.Context, p *cli.Program, d *devCommand) (err error) {
	if err := ports.CheckFree(ctx, d.listenAddresses()...); err != nil {
		return err
	}
	dir := d.dataDir
	dirInfo := d.dataDir
	if dir == "" {
		if dir, err = os.MkdirTemp("", "muster-dev-"); err != nil {
			return fmt.Errorf("create temporary directory: %w; specify a directory with --data-dir", err)
		}
		dirInfo = dir + " (deleted on exit)"
		defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	}

	if err := datadir.BecomeOwner(dir); err != nil {
		return err
	}
	if d.secure {
		d.tls = devTLSDir(filepath.Join(dir, "pki"))
		if err := d.tls.issue(d.nodes); err != nil {
			return err
		}
	}

	log := d.log.NewLogger(p.Stderr)
	d.exporter = tracing.Open(ctx, log)
	memory := memmonitor.New(log)
	defer memory.Start()()
	d.memory = memlimit.Node(memory.Limit()) / memlimit.Node(d.nodes)

	start := time.Now()
	nodes, err := d.startNodes(ctx, dir, log)
	if err == nil {
		err = waitUntilReady(ctx, nodes)
	}
	if err == nil && d.secure {
		err = d.tls.createToken(ctx, nodes[0].URL())
	}
	if err == nil {
		err = d.printBanner(p.Stdout, nodes, time.Since(start), dirInfo)
	}
	if err == nil {
		err = d.waitForFailure(ctx, nodes)
	}
	if _, failed := errors.AsType[*nodeadmin.NodeError](err); failed {
		return err
	}

	defer d.exporter.Close(ctx)
	d.log.MuteErrors() // While all nodes stop, each reports that it can't reach the others.
	return errors.Join(nodeadmin.IgnoreIfDone(ctx, err), closeNodes(ctx, nodes))
}

func nodeName(i int) string { return "n" + strconv.Itoa(i+1) }

func (d *devCommand) addresses(i int) (http, peer, gossip, dns string) {
	address := func(offset int) string {
		port := 0
		if d.httpPort != 0 {
			port = d.httpPort + i*portStep + offset
		}
		return net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	}
	return address(0), address(1), address(2), address(3)
}

func (d *devCommand) listenAddresses() (all []ports.Address) {
	for i := range d.nodes {
		http, peer, gossip, dns := d.addresses(i)
		all = append(all,
			ports.Address{Address: http, Flag: "--http-port", Networks: []string{"tcp"}},
			ports.Address{Address: peer, Flag: "--http-port", Networks: []string{"tcp"}},
			ports.Address{Address: gossip, Flag: "--http-port", Networks: []string{"tcp", "udp"}},
			ports.Address{Address: dns, Flag: "--http-port", Networks: []string{"tcp", "udp"}},
		)
	}
	return all
}

// devNode is a node that can be restarted.
type devNode struct {
	nodeadmin.RunningServer
	config server.Config
}

// startNodes starts the nodes one by one. After an error, it returns those that were started.
func (d *devCommand) startNodes(ctx context.Context, dir string, log *slog.Logger) (nodes []*devNode, err error) {
	loopback := []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128")}
	var join []string
	for i := range d.nodes {
		c := server.Config{
			ID:              nodeName(i),
			DataDir:         filepath.Join(dir, nodeName(i)),
			Join:            join,
			BootstrapExpect: d.nodes,
			RaftMultiplier:  1,
			FieldNames:      nodeadmin.FlagNames(),
			MemoryLimit:     d.memory,
			AllowedHosts:    d.allowedHosts,
			Datacenter:      "dc1",
			Version:         d.version,
			TracerProvider:  d.exporter.Provider(cmp.Or(os.Getenv("OTEL_SERVICE_NAME"), "muster"), nodeName(i)),
			Logger:          log.With("node", nodeName(i)),
			CheckAllow:      loopback, // Otherwise health checks could not use expect_body.
		}
		c.HTTPAddr, c.PeerAddr, c.GossipAddr, c.DNSAddr = d.addresses(i)
		if d.secure {
			c.TLSDir = d.tls.file(c.ID)
		}
		n, err := d.startNode(ctx, c)
		if err != nil {
			return nodes, fmt.Errorf("node %s: %w", c.ID, err)
		}
		nodes = append(nodes, &devNode{RunningServer: n, config: c})
		join = append(join, n.GossipAddr())
	}
	return nodes, nil
}

func waitUntilReady(ctx context.Context, nodes []*devNode) error {
	ctx, cancel := context.WithTimeout(ctx, devReadyTimeout)
	defer cancel()
	for i, n := range nodes {
		for err := n.Ready(); err != nil; err = n.Ready() {
			select {
			case <-time.After(20 * time.Millisecond):
			case failure := <-n.Failed():
				return &nodeadmin.NodeError{Name: nodeName(i), Err: failure}
			case <-ctx.Done():
				return fmt.Errorf("node %s was not ready within %s: %w", nodeName(i), devReadyTimeout, err)
			}
		}
	}
	return nil
}

// restartNode starts a failed node again at the same addresses.
func (d *devCommand) restartNode(ctx context.Context, n *devNode) error {
	c := n.config
	c.HTTPAddr = n.HTTPAddr()
	c.GossipAddr = n.GossipAddr()
	c.DNSAddr = n.DNSAddr()
	if err := nodeadmin.CloseNode(ctx, n.RunningServer); err != nil {
		return err
	}
	started, err := d.startNode(ctx, c)
	if err == nil {
		n.RunningServer = started
	}
	return err
}

// waitForFailure waits until a node fails, or returns nil when ctx ends.
// It restarts a node whose state is corrupted.
func (d *devCommand) waitForFailure(ctx context.Context, nodes []*devNode) error {
	waiting, ctx := errgroup.WithContext(ctx)
	for i, n := range nodes {
		waiting.Go(func() error {
			for {
				select {
				case err := <-n.Failed():
					if errors.Is(err, server.ErrStateCorrupted) {
						err = d.restartNode(ctx, n)
					}
					if err != nil {
						return nodeadmin.IgnoreIfDone(ctx, &nodeadmin.NodeError{Name: nodeName(i), Err: err})
					}
				case <-ctx.Done():
					return nil
				}
			}
		})
	}
	return waiting.Wait()
}

// closeNodes closes all nodes at the same time.
// Otherwise the last node would wait in vain for another one to which it can transfer its
// leadership.
func closeNodes(ctx context.Context, nodes []*devNode) error {
	errs := make([]error, len(nodes))
	var closing sync.WaitGroup
	for i, n := range nodes {
		closing.Go(func() { errs[i] = nodeadmin.CloseNode(ctx, n) })
	}
	closing.Wait()
	return errors.Join(errs...)
}

// printBanner prints the addresses of the nodes and commands to try.
func (d *devCommand) printBanner(w io.Writer, nodes []*devNode, duration time.Duration, dataDir string) error {
	first := nodes[0].URL()
	last := nodes[len(nodes)-1].URL()
	var b strings.Builder
	fmt.Fprintf(&b, "\nMuster is ready: %s, started in %s\n\n",
		cli.CountOf(len(nodes), "node"), duration.Round(10*time.Millisecond))
	for i, n := range nodes {
		fmt.Fprintf(&b, "  %-4s %s\n", nodeName(i), n.URL())
	}
	fmt.Fprintf(&b, "\nThe dashboard is at %s/ui/\n", first)
	if d.secure {
		b.WriteString(d.tls.firstSteps(first, last))
	} else {
		b.WriteString(firstSteps(first, last))
		fmt.Fprintf(&b, "\nOr query DNS or the Consul-compatible API:\n\n  %s\n  curl %s/v1/health/service/hello\n",
			demo.DigCommand(nodes[0].DNSAddr(), "hello"), first)
	}
	fmt.Fprintf(&b, "\nThe data is in %s. Press Ctrl-C to stop.\n", dataDir)
	_, err := io.WriteString(w, b.String())
	return err
}

// firstSteps returns commands to try. Its arguments are the base URLs of the first and the last
// node.
func firstSteps(first, last string) string {
	addrFlag := func(url string) string {
		if url == "http://"+apiclient.DefaultAddr {
			return ""
		}
		return " --addr " + url
	}
	return fmt.Sprintf(`
Register an instance on the first node, and discover it on the last:

  curl -X PUT %s/v1/services/hello/instances/h1 \
       -H 'Content-Type: application/json' -d '{"address":"127.0.0.1","port":8080}'
  curl %s/v1/services/hello

Or use the CLI:

  muster register hello --address 127.0.0.1 --port 8081%s
  muster discover hello%s
`, first, last, addrFlag(first), addrFlag(last))
}
