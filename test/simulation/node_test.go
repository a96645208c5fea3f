package simulation

import (
	"context"
	"errors"
	"iter"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil/simnet"
	musternode "github.com/musterhq/muster/node"
	"github.com/musterhq/muster/server"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/diskstall"
)

// node is a host with the content of its disk. Its processes run one after the other.
type node struct {
	simulation *simulation
	host       string
	config     cluster.Config
	random     *rand.Rand

	isMember atomic.Bool // It is a voter, or about to become one.
	firewall sync.Map    // The keys are the addresses to which it can open no new connection.

	starting chan struct{} // a mutex; synctest can't advance the clock while a goroutine waits for a [sync.Mutex]
	last     *process      // has exited or runs

	mu      sync.Mutex
	content content
	current *process
}

// process returns the running process, or nil.
func (n *node) process() *process {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.current
}

// applied returns the index that the running process has applied, or 0.
func (n *node) applied() uint64 {
	if p := n.process(); p != nil {
		return p.machine.Applied()
	}
	return 0
}

// start starts a process after the last one has exited. It does nothing if a process runs.
func (n *node) start() {
	n.starting <- struct{}{}
	defer func() { <-n.starting }()
	if n.process() != nil {
		return
	}
	if n.last != nil {
		n.last.running.Wait()
	}
	p, err := startProcess(n)
	if err != nil {
		n.simulation.failf("start %s: %v", n.config.Self.Name, err)
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.current, n.last = p, p
}

// kill kills the running process, if there is one. For the meaning of silent, see [simnet.Transport.Disconnect].
func (n *node) kill(silent bool) { n.killProcess(n.process(), silent) }

func (n *node) killProcess(p *process, silent bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if p == nil || p != n.current {
		return
	}
	if err := p.member.Diverged(); err != nil {
		n.simulation.failf("%s, although no disk was restored: %v", n.config.Self.Name, err)
	}

	// The process still runs for a moment. It must not acknowledge a write that the next process will not find.
	p.transport.Disconnect(silent)
	n.content, n.current = p.disk.kill(), nil
	p.stop()
}

// erase kills the process and empties the disk. The next process joins the cluster as a new node.
func (n *node) erase() {
	n.kill(false)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.content, n.config.DataDir, n.config.Self.BootstrapExpect = newContent(), n.simulation.t.TempDir(), 0
}

// process is what package server starts, without HTTP and files.
type process struct {
	on        *node
	transport *simnet.Transport
	disk      *disk
	raft      *raft.Raft
	machine   *fsm.Machine
	member    *cluster.Member
	node      *musternode.Node

	killed  chan struct{}
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func startProcess(n *node) (*process, error) {
	p := &process{on: n, transport: n.simulation.network.NewTransport(n.host), killed: make(chan struct{})}
	config := n.config
	config.Raft.Stalls = diskstall.NewMonitor(config.Raft.Multiplier, config.Log)
	p.disk = newDisk(p, n.content, config.Raft.Stalls, newRandom(n.random.Uint64()))
	p.machine = fsm.NewMachine(n.content.checkpoint, func() string { return p.member.ClusterID() })
	config.Network, config.Gossip.Transport = scheduledNetwork{p.transport, n}, p.transport
	config.Storage, config.Raft.Machine = p.disk, p.machine
	var ctx context.Context
	var err error
	ctx, p.cancel = context.WithCancel(context.Background())
	if p.member, err = cluster.New(ctx, config); err != nil {
		return nil, err
	}
	log := server.RaftLog{Member: p.member}
	p.node = musternode.New(musternode.Config{
		Name: config.Self.Name, Machine: p.machine, Log: log, Peers: log, Logger: config.Log,
		Observer: observer(func(changes iter.Seq[operation.Change]) { n.simulation.applied(p.machine, changes) }),
	})
	if err := p.member.Start(); err != nil {
		return nil, err
	}
	p.running.Go(func() {
		if err := p.machine.RunCheckpoints(ctx, p.disk); err != nil {
			p.fail(err)
		}
	})
	p.running.Go(func() { p.node.Run(ctx) })
	p.running.Go(func() {
		select {
		case err := <-p.member.Failed():
			p.fail(err)
		case err := <-p.machine.Failed():
			p.fail(err)
		case <-ctx.Done():
		}
	})
	return p, nil
}

// fail stops the process after a fatal error. Only a disk that hangs may cause one, and only if the others can
// continue.
func (p *process) fail(err error) {
	n, s := p.on, p.on.simulation
	n.config.Log.Info("process exits", "error", err)
	s.stats.addFault("process exited by itself")
	voters := len(p.member.Voters())
	working := len(s.members()) - 1 // at most
	for _, other := range s.nodes {
		if q := other.process(); other != n && q != nil && q.disk.hangsFor() > 5*time.Second {
			working--
		}
	}
	if !errors.Is(err, diskstall.ErrStalled) || working <= voters/2 {
		s.failf("%s exits, while the disks of %d other nodes work, with %d voters: %v", n.config.Self.Name, working,
			voters, err)
	}
	n.killProcess(p, false)
}

// stop ends a process that was disconnected. Its goroutines exit later.
func (p *process) stop() {
	close(p.killed)
	p.cancel()
	p.running.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = p.member.Close(ctx)
	})
}

var errKilled = fault.Unknown(errors.New("the process was killed"))

// checkKilled returns errKilled if the process was killed, because no client receives its response, and otherwise err.
func (p *process) checkKilled(err error) error {
	select {
	case <-p.killed:
		return errKilled
	default:
		return err
	}
}

func (p *process) state() *catalog.State { return p.machine.Catalog().State() }

func (p *process) write(ctx context.Context, w fsm.Write) (fsm.Result, error) {
	written, err := p.node.Write(ctx, musternode.Caller{},
		musternode.WriteRequest{Key: w.Key, Operations: w.Operations})
	if p.checkKilled(nil) != nil {
		return fsm.Result{}, errKilled
	}
	return fsm.Result{Index: max(written.Index, fault.IndexOf(err)), Results: written.Results}, err
}

// read returns the state for a linearizable read.
func (p *process) read(ctx context.Context) (musternode.View, error) {
	view, err := p.node.Read(ctx, musternode.Caller{}, musternode.Consistency{Linearizable: true})
	return view, p.checkKilled(err)
}

func (p *process) heartbeat(ctx context.Context, service, id string) (api.HeartbeatResponse, error) {
	response, err := p.node.Heartbeat(ctx, musternode.Caller{},
		api.HeartbeatRequest{Instances: []api.Heartbeat{{Service: service, ID: id}}})
	return response, p.checkKilled(err)
}

// observer passes changes to the simulation.
type observer func(iter.Seq[operation.Change])

func (o observer) Applied(changes iter.Seq[operation.Change]) { o(changes) }
func (observer) Replaced(*catalog.State)                      {}
