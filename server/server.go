package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/memberlist"
	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/cluster/consensus"
	"github.com/musterhq/muster/cluster/gossip"
	"github.com/musterhq/muster/cluster/membership"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/dns"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/health/check"
	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/http"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/store/checkpoint"
	"github.com/musterhq/muster/store/datadir"
	"github.com/musterhq/muster/store/diskspace"
	"github.com/musterhq/muster/store/diskstall"
)

// Server is a running node with its files and ports. All methods are safe for concurrent use.
type Server struct {
	config Config

	// The parts, in the order in which they start.
	tls          *auth.NodeDir // nil if the node is insecure
	dataDir      *datadir.Dir
	disk         *diskspace.Monitor
	stalls       *diskstall.Monitor
	listener     net.Listener
	dnsPorts     *dns.Ports // nil without DNS
	checkpoint   *checkpoint.File
	machine      *fsm.Machine
	member       *cluster.Member
	stateChecker *stateChecker
	endpoints    *ownEndpoints
	prober       *probe.Prober
	checker      *check.Checker
	node         *node.Node
	evaluator    *check.Evaluator
	http         *http.Server

	// stopStorage stops the goroutines that write checkpoints and watch the disk and failures. They
	// run until all other goroutines have stopped, so that the last checkpoint has the latest
	// state. stopWorkers stops those other goroutines.
	stopStorage func()
	stopWorkers func()

	lastCorruption time.Time // when the state that this node has replaced was found to be corrupted

	failed    chan error
	closeOnce sync.Once
	closeErr  error
}

// Start starts a node and returns when it serves the API. Use [Server.Ready] to learn when the node
// knows a leader and has received what it has missed. The context limits only Start.
func Start(ctx context.Context, c Config) (*Server, error) {
	return start(ctx, c, sockets{listenHTTP: listenHTTP})
}

// sockets opens the ports of the API and of gossip, which [Config.Network] does not cover.
// Tests in virtual time use a network in memory.
type sockets struct {
	listenHTTP func(ctx context.Context, network, address string) (net.Listener, error)
	gossip     memberlist.Transport // nil means UDP and TCP
}

func start(ctx context.Context, c Config, sockets sockets) (*Server, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	s := &Server{
		config:      c.withDefaults(),
		stopStorage: func() {},
		stopWorkers: func() {},
		failed:      make(chan error, 1),
	}
	if err := s.start(ctx, sockets); err != nil {
		return nil, errors.Join(err, s.close(ctx))
	}
	return s, nil
}

// start starts all parts. [Server.close] stops them in the reverse order.
func (s *Server) start(ctx context.Context, sockets sockets) (err error) {
	if err := s.openTLS(); err != nil {
		return err
	}

	// The data directory and the port are locked before anything is changed.
	if s.dataDir, err = openDataDir(s.config); err != nil {
		return err
	}
	s.stalls = diskstall.NewMonitor(s.config.RaftMultiplier, s.config.Logger)
	rejoin, err := s.replaceCorrupted()
	if err != nil {
		return err
	}
	if s.disk, err = diskspace.NewMonitor(s.config.DataDir, s.config.DiskReserve, s.config.Logger); err != nil {
		return err
	}
	if s.listener, err = sockets.listenHTTP(ctx, "tcp", s.config.HTTPAddr); err != nil {
		return fmt.Errorf("open HTTP port: %w", err)
	}
	if s.config.DNSAddr != "" {
		if s.dnsPorts, err = dns.Listen(ctx, s.config.DNSAddr); err != nil {
			return fmt.Errorf("open DNS port: %w", err)
		}
	}

	// Load the state, and create the member of the cluster.
	checkpoint, state, err := s.openCheckpoint()
	if err != nil {
		return err
	}
	s.checkpoint = checkpoint
	s.machine = fsm.NewMachine(state, func() string { return s.member.ClusterID() })
	if s.member, err = cluster.New(ctx, s.clusterConfig(rejoin, sockets.gossip)); err != nil {
		return err
	}
	if err := s.checkClusterID(state.ClusterID); err != nil {
		return err
	}

	// Create the parts that respond to other nodes and follow the state.
	// They must be ready before Raft starts.
	s.stateChecker = &stateChecker{cluster: s.member, machine: s.machine, log: s.config.Logger}
	callStateHash.Handle(s.member, s.stateChecker.handleHashRequest)
	s.createChecker()
	s.node = node.New(s.nodeConfig())
	s.createEvaluator()
	if err := s.registerMetrics(); err != nil {
		return err
	}

	// Start Raft, and then the API and the background work.
	if err := s.member.Start(); err != nil {
		return err
	}
	s.http, err = http.New(http.Config{
		Node:           s.node,
		TrustedProxies: s.config.TrustedProxies,
		AllowedHosts:   s.config.AllowedHosts,
		Advertised:     s.HTTPAddr(),
		DNSAddr:        s.DNSAddr(),
		Logger:         s.config.Logger,
		Metrics:        s.config.Metrics,
	})
	if err != nil {
		return err
	}
	dnsServer := dns.New(s.node, s.config.DNSDomains, s.config.DNSTTL, s.config.Logger)
	if err := s.config.Metrics.Register(dnsServer.Metrics()); err != nil {
		return err
	}

	background := context.Background()
	s.stopStorage = concurrent.Start(background, s.disk.Run, s.watchFailures,
		func(ctx context.Context) { s.fail("write checkpoint", s.machine.RunCheckpoints(ctx, s.checkpoint)) },
	)
	s.stopWorkers = concurrent.Start(background, s.node.Run, s.checker.Run, s.endpoints.run, s.reloadTLS, s.recordStart,
		func(ctx context.Context) { s.fail("verify state hash", s.checkState(ctx)) },
		func(context.Context) { s.fail("serve HTTP", s.serveAPI()) },
		func(ctx context.Context) {
			if s.dnsPorts != nil {
				dnsServer.Serve(ctx, s.dnsPorts)
			}
		},
	)
	return nil
}

// maxUnsentBytes limits what the kernel keeps for one connection to the API before it has sent it.
// By default, the kernel keeps megabytes for each client that does not read, and that memory counts
// in the node's cgroup. The limit does not apply to bytes in transit, so it does not slow down a
// distant client.
const maxUnsentBytes = 64 << 10

// listenHTTP opens the port of the API, with the limit [maxUnsentBytes] for its connections.
func listenHTTP(ctx context.Context, network, address string) (net.Listener, error) {
	config := net.ListenConfig{Control: func(_, _ string, socket syscall.RawConn) error {
		return socket.Control(func(fd uintptr) {
			// Ignore the error, because the API also works without the limit.
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsentBytes)
		})
	}}
	config.SetMultipathTCP(false) // With Multipath TCP, some kernels do not pass the option on to the connections.
	return config.Listen(ctx, network, address)
}

// maxConnections leaves a quarter of the files that the process may open for everything but the
// API. A node that has used up its files can't connect to other nodes, and the cluster can't elect
// a leader.
func maxConnections() int {
	files := unix.Rlimit{Cur: unix.RLIM_INFINITY}
	_ = unix.Getrlimit(unix.RLIMIT_NOFILE, &files) // can't fail with these arguments
	return int(min(files.Cur, math.MaxInt32) / 4 * 3)
}

// Node returns the node that serves callers.
func (s *Server) Node() *node.Node { return s.node }

// Ready returns nil if the node is ready; see [node.Node.Ready].
func (s *Server) Ready() error { return s.node.Ready() }

// HTTPAddr returns the address of the API for clients.
func (s *Server) HTTPAddr() string { return cmp.Or(s.config.AdvertiseHTTP, s.listener.Addr().String()) }

// DNSAddr returns the address on which the node serves DNS, or "".
func (s *Server) DNSAddr() string {
	if s.dnsPorts == nil {
		return ""
	}
	return s.dnsPorts.Addr()
}

// PeerAddr returns the address for calls from other nodes.
func (s *Server) PeerAddr() string { return s.member.Self().PeerAddr }

// GossipAddr returns the address for gossip.
func (s *Server) GossipAddr() string { return s.member.Gossip.Self().GossipAddr }

func (s *Server) nodeConfig() node.Config {
	c := s.config
	log := RaftLog{Member: s.member}
	return node.Config{
		Name:            c.ID,
		Version:         c.Version,
		Datacenter:      c.Datacenter,
		Machine:         s.machine,
		Log:             log,
		Peers:           log,
		Admin:           admin{Member: s.member, server: s},
		Access:          s.access(),
		Observer:        s.checker,
		CheckRefusal:    s.checkRefusal,
		SaveUpload:      s.saveUpload,
		AllowStaleStart: c.AllowStaleStart,
		Memory:          c.MemoryLimit,
		MaxConnections:  maxConnections(),
		Tracer:          c.tracer(),
		Logger:          c.Logger,
	}
}

func (s *Server) clusterConfig(rejoin membership.Rejoin, transport memberlist.Transport) cluster.Config {
	c := s.config
	return cluster.Config{
		DataDir:   c.DataDir,
		PeerAddr:  c.PeerAddr,
		Network:   c.Network,
		TLS:       s.tls,
		Log:       c.Logger,
		StateHash: s.stateHash,
		Self: peer.Info{
			Name:            c.ID,
			HTTPAddr:        s.HTTPAddr(),
			PeerAddr:        c.AdvertisePeer,
			BootstrapExpect: c.BootstrapExpect,
			NonVoter:        c.NonVoter,
			Zone:            c.Zone,
			Datacenter:      c.Datacenter,
			Version:         c.Version,
			Meta:            c.Meta,
			CommandVersion:  fsm.CommandVersion,
			DNSAddr:         s.DNSAddr(),
		},
		Gossip: gossip.Config{
			Listen:    c.GossipAddr,
			Advertise: c.AdvertiseGossip,
			Join:      c.Join,
			Transport: transport,
		},
		Membership: membership.Config{
			BootstrapDelay: c.BootstrapDelay,
			Rejoin:         rejoin,
			DeadAfter:      c.DeadAfter,
		},
		Raft: consensus.Config{
			Machine:           s.machine,
			Multiplier:        c.RaftMultiplier,
			SnapshotThreshold: c.SnapshotThreshold,
			TrailingLogs:      c.TrailingLogs,
			CheckCanLead:      s.checkCanLead,
			Disk:              s.disk.Latest,
			Stalls:            s.stalls,
			MemoryLimit:       c.MemoryLimit,
			Tracer:            c.tracer(),
		},
	}
}

// checkCanLead returns the reason why this node should not be the leader, or nil.
func (s *Server) checkCanLead() error {
	if err := s.machine.Healthy(); err != nil {
		return err
	}
	return s.disk.Err()
}
