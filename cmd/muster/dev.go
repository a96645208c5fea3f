package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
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

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/cluster/membership"
	"github.com/musterhq/muster/cmd/muster/demo"
	"github.com/musterhq/muster/internal/tracing"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/server/memmonitor"
	"github.com/musterhq/muster/store/datadir"
	"github.com/musterhq/muster/store/memlimit"
)

const (
	portStep = 10 // between the ports of two nodes

	// devReadyTimeout limits how long the nodes may take to elect a leader. About one second is normal.
	devReadyTimeout = 30 * time.Second
)

// devCommand has the flags of muster dev, and what its nodes share.
type devCommand struct {
	nodes    int
	httpPort int
	dataDir  string
	secure   bool
	log      logFlags

	allowedHosts, dnsDomains []string

	tls devTLSDir // "" unless secure is set

	memory   memlimit.Node     // of each node
	exporter *tracing.Exporter // nil if traces are off
}

func (p *program) dev() *cobra.Command {
	var d devCommand
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a cluster on this machine for development",
		Long: `Run a cluster on the loopback interface in a single process. The nodes are real and use Raft over TCP. Each
node uses four consecutive ports, for HTTP, Raft, gossip and DNS. The ports of the next node are higher by 10.`,
		Example: `  muster dev
  muster dev --nodes 1 --data-dir data`,
		Args: exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := d.validate(); err != nil {
				return err
			}
			p.detachOutput(d.log.reportLost)
			return p.runDev(cmd.Context(), &d)
		},
	}
	flags := cmd.Flags()
	flags.IntVar(&d.nodes, "nodes", 3, "number of nodes")
	flags.IntVar(&d.httpPort, "http-port", 7300, "HTTP port of the first node; 0 chooses free ports")
	annotate(flags, zeroAllowedFlag, "http-port")
	flags.StringVar(&d.dataDir, "data-dir", "",
		"directory for the data of the nodes (default a temporary one, deleted at exit)")
	flags.BoolVar(&d.secure, "secure", false, "run a secure cluster, with TLS and tokens")
	flags.Var((*domainNames)(&d.allowedHosts), "allowed-host", allowedHostHelp)
	flags.Var((*domainNames)(&d.dnsDomains), "dns-domain", dnsDomainHelp)
	d.log.addTo(flags, "error")
	return limitCommonFlags(cmd)
}

func (d *devCommand) validate() error {
	if d.nodes < 1 || d.nodes > membership.MaxInitialVoters {
		return usagef("--nodes must be 1 to %d, not %d", membership.MaxInitialVoters, d.nodes)
	}
	if last := d.httpPort + (d.nodes-1)*portStep + 3; d.httpPort < 0 || last > 65535 {
		return usagef("--http-port: the nodes would need the ports %d to %d, but ports are between 1 and 65535", d.httpPort, last)
	}
	return nil
}

// runDev runs the cluster until ctx ends or a node fails.
func (p *program) runDev(ctx context.Context, d *devCommand) (err error) {
	if err := checkPorts(ctx, d.listenAddresses()...); err != nil {
		return err
	}
	dir, dirInfo := d.dataDir, d.dataDir
	if dir == "" {
		if dir, err = os.MkdirTemp("", "muster-dev-"); err != nil {
			return fmt.Errorf("create a temporary directory: %w; choose one with --data-dir", err)
		}
		dirInfo = dir + " (deleted at exit)"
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
	log := d.log.newLogger(p.stderr)
	tracing.LogErrors(log)
	if d.exporter, err = tracing.Open(ctx); err != nil {
		return &usageError{err}
	}
	memory := memmonitor.New(log)
	defer memory.Start()()
	d.memory = memlimit.Node(memory.Limit()) / memlimit.Node(d.nodes)
	start := time.Now()
	nodes, err := p.startDevNodes(ctx, d, dir, log)
	if err == nil {
		err = waitUntilReady(ctx, nodes)
	}
	if err == nil && d.secure {
		err = d.tls.createToken(ctx, nodes[0].URL())
	}
	if err == nil {
		err = d.printBanner(p.stdout, nodes, time.Since(start), dirInfo)
	}
	if err == nil {
		err = p.waitForFailure(ctx, nodes)
	}
	if _, failed := errors.AsType[*nodeError](err); failed {
		return err
	}
	defer d.exporter.Close(ctx)
	d.log.muteErrors() // While all nodes stop, each reports that it can't reach the others.
	return errors.Join(ignoreIfDone(ctx, err), closeNodes(ctx, nodes))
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

func (d *devCommand) listenAddresses() (all []listenAddress) {
	for i := range d.nodes {
		http, peer, gossip, dns := d.addresses(i)
		all = append(all,
			listenAddress{http, "--http-port", []string{"tcp"}},
			listenAddress{peer, "--http-port", []string{"tcp"}},
			listenAddress{gossip, "--http-port", []string{"tcp", "udp"}},
			listenAddress{dns, "--http-port", []string{"tcp", "udp"}},
		)
	}
	return all
}

// devNode is a node that can be restarted.
type devNode struct {
	runningServer
	config server.Config
}

// startDevNodes starts the nodes one by one. After an error, it returns those that were started.
func (p *program) startDevNodes(ctx context.Context, d *devCommand, dir string, log *slog.Logger) (nodes []*devNode, err error) {
	var join []string
	for i := range d.nodes {
		c := server.Config{
			ID:              nodeName(i),
			DataDir:         filepath.Join(dir, nodeName(i)),
			Join:            join,
			BootstrapExpect: d.nodes,
			RaftMultiplier:  1,
			MemoryLimit:     d.memory,
			AllowedHosts:    d.allowedHosts,
			DNSDomains:      d.dnsDomains,
			Datacenter:      "dc1",
			Version:         currentBuild().Version,
			TracerProvider:  d.exporter.Provider(cmp.Or(os.Getenv("OTEL_SERVICE_NAME"), "muster"), nodeName(i)),
			Logger:          log.With("node", nodeName(i)),
			CheckAllow:      []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::1/128")}, // for expect_body
		}
		c.HTTPAddr, c.PeerAddr, c.GossipAddr, c.DNSAddr = d.addresses(i)
		if d.secure {
			c.TLSDir = d.tls.file(c.ID)
		}
		n, err := p.startNode(ctx, c)
		if err != nil {
			return nodes, fmt.Errorf("node %s: %w", c.ID, err)
		}
		nodes = append(nodes, &devNode{n, c})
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
				return &nodeError{nodeName(i), failure}
			case <-ctx.Done():
				return fmt.Errorf("node %s was not ready within %s: %w", nodeName(i), devReadyTimeout, err)
			}
		}
	}
	return nil
}

// restart starts a failed node again at the same addresses.
func (p *program) restart(ctx context.Context, n *devNode) error {
	c := n.config
	c.HTTPAddr, c.GossipAddr, c.DNSAddr = n.HTTPAddr(), n.GossipAddr(), n.DNSAddr()
	if err := closeNode(ctx, n.runningServer); err != nil {
		return err
	}
	started, err := p.startNode(ctx, c)
	if err == nil {
		n.runningServer = started
	}
	return err
}

// waitForFailure waits until a node fails, or returns nil when ctx ends. It restarts a node whose state is corrupted.
func (p *program) waitForFailure(ctx context.Context, nodes []*devNode) error {
	waiting, ctx := errgroup.WithContext(ctx)
	for i, n := range nodes {
		waiting.Go(func() error {
			for {
				select {
				case err := <-n.Failed():
					if errors.Is(err, server.ErrStateCorrupted) {
						err = p.restart(ctx, n)
					}
					if err != nil {
						return ignoreIfDone(ctx, &nodeError{nodeName(i), err})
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
// Otherwise the last one would wait for a node that can become the leader.
func closeNodes(ctx context.Context, nodes []*devNode) error {
	errs := make([]error, len(nodes))
	var closing sync.WaitGroup
	for i, n := range nodes {
		closing.Go(func() { errs[i] = closeNode(ctx, n) })
	}
	closing.Wait()
	return errors.Join(errs...)
}

// printBanner prints the addresses of the nodes and commands to try.
func (d *devCommand) printBanner(w io.Writer, nodes []*devNode, duration time.Duration, dataDir string) error {
	first, last := nodes[0].URL(), nodes[len(nodes)-1].URL()
	var b strings.Builder
	fmt.Fprintf(&b, "\nMuster is ready: %s, started in %s\n\n",
		countOf(len(nodes), "node"), duration.Round(10*time.Millisecond))
	for i, n := range nodes {
		fmt.Fprintf(&b, "  %-4s %s\n", nodeName(i), n.URL())
	}
	fmt.Fprintf(&b, "\nThe dashboard is at %s/ui/\n", first)
	if d.secure {
		b.WriteString(d.tls.firstSteps(first, last))
	} else {
		b.WriteString(firstSteps(first, last))
		fmt.Fprintf(&b, "\nOr ask DNS, or Consul's API:\n\n  %s\n  curl %s/v1/health/service/hello\n",
			demo.DigCommand(nodes[0].DNSAddr(), "hello"), first)
	}
	fmt.Fprintf(&b, "\nThe data is in %s. Press Ctrl-C to stop.\n", dataDir)
	_, err := io.WriteString(w, b.String())
	return err
}

// firstSteps returns commands to try on the nodes with two base URLs.
func firstSteps(first, last string) string {
	addrFlag := func(url string) string {
		if url == "http://"+defaultAddr {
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

// devTLSDir is the CA directory of 'muster dev --secure'. It has what 'muster tls init' writes.
type devTLSDir string

func (d devTLSDir) file(name string) string { return filepath.Join(string(d), name) }
func (d devTLSDir) operator() string        { return d.file("operator") }
func (d devTLSDir) tokenFile() string       { return d.file("dev.token") }

// issue creates the CA unless an earlier run has, and issues new certificates.
func (d devTLSDir) issue(nodes int) error {
	if err := auth.Init(string(d), ""); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	ca, err := auth.OpenCA(string(d), "")
	if err != nil {
		return err
	}
	_, err = ca.Issue(auth.Subject{Role: auth.RoleOperator, Name: "operator"})
	for i := 0; i < nodes && err == nil; i++ {
		_, err = ca.Issue(auth.Subject{Role: auth.RoleNode, Name: nodeName(i)})
	}
	return err
}

// createToken writes a token for all services to the token file, unless that of an earlier run still works.
func (d devTLSDir) createToken(ctx context.Context, node string) error {
	earlier := connectionFlags{addr: []string{node}, timeout: devReadyTimeout}
	earlier.credentials = apiclient.Credentials{CAFile: d.file(auth.CAFile), TokenFile: d.tokenFile()}
	if _, err := fetch(ctx, &earlier, apiclient.GetMe()); err == nil {
		return nil
	}
	client, err := apiclient.NewWith(apiclient.Options{Addresses: []string{node}, Credentials: apiclient.Credentials{TLSDir: d.operator()}})
	if err != nil {
		return err
	}
	defer client.Close()
	permissions := auth.Permissions{Write: auth.Patterns{auth.AllServices}, Identity: auth.Patterns{auth.AllServices}, Checks: true, Metrics: true}
	created, err := apiclient.Retry(ctx, client, apiclient.CreateToken(api.CreateTokenRequest{Name: "dev", Permissions: permissions}))
	if err != nil {
		return fmt.Errorf("create a token: %w", err)
	}
	return os.WriteFile(d.tokenFile(), []byte(created.Body.Secret+"\n"), 0o600)
}

// firstSteps returns commands to try on the secure cluster.
func (d devTLSDir) firstSteps(first, last string) string {
	return fmt.Sprintf(`
The cluster is secure. This token may change all services, and signs you in to the dashboard:

  export MUSTER_ADDR=%[1]s MUSTER_CA_FILE=%[3]s MUSTER_TOKEN_FILE=%[4]s
  muster register hello --address 127.0.0.1 --port 8081
  muster discover hello

A call without a token is refused:

  curl --cacert %[3]s %[2]s/v1/services/hello

The operator's certificate creates tokens with fewer permissions:

  muster token create reader --read hello --tls-dir %[5]s

The token also gets certificates for mutual TLS between services; docs/guides/mutual-tls.md has an example. Say who may call a service:

  muster allow hello shop --tls-dir %[5]s
  muster access hello
`, first, last, d.file(auth.CAFile), d.tokenFile(), d.operator())
}
