package workaround

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/simnet"
)

// The addresses of the nodes are also their IDs.
const (
	n1 = "127.0.0.1:7301"
	n2 = "127.0.0.2:7301"
	n3 = "127.0.0.3:7301"
	n4 = "127.0.0.4:7301"
)

// testNetwork is a network in memory, in virtual time.
type testNetwork struct {
	*simnet.Network
	t *testing.T
}

func simulate(t *testing.T, test func(t *testing.T, w testNetwork)) {
	t.Helper()
	random := testutil.NewRand(t)
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // The goroutines of connections end later.
		test(t, testNetwork{simnet.New(random), t})
	})
}

func host(address string) string { return strings.TrimSuffix(address, ":7301") }

// testStream is the access of one process to the network.
type testStream struct {
	net.Listener
	process *simnet.Transport
}

func (w testNetwork) listen(address string) testStream {
	process := w.NewTransport(host(address))
	listener, err := process.Listen(w.t.Context(), address)
	if err != nil {
		w.t.Fatal(err)
	}
	return testStream{listener, process}
}

func (s testStream) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return s.process.Dial(ctx, string(address))
}

// testDisk is the log and the stable store of a node.
type testDisk struct {
	*raft.InmemStore
	snapshots *raft.InmemSnapshotStore
	writing   chan struct{} // Entries are neither stored nor deleted while it is full.
}

func (d testDisk) StoreLogs(entries []*raft.Log) error {
	d.writing <- struct{}{}
	<-d.writing
	return d.InmemStore.StoreLogs(entries)
}

func (d testDisk) DeleteRange(first, last uint64) error {
	d.writing <- struct{}{}
	<-d.writing
	return d.InmemStore.DeleteRange(first, last)
}

// testNode is hashicorp/raft with the workarounds.
type testNode struct {
	*raft.Raft
	transport *Transport
	machine   *testMachine
	disk      testDisk
	stop      func()
}

// start starts a node in the cluster of n1, n2 and n3. Entry 1, of term 1, has their configuration.
func (w testNetwork) start(address string, change ...func(*raft.Config)) *testNode {
	return w.startWith(testDisk{raft.NewInmemStore(), raft.NewInmemSnapshotStore(), make(chan struct{}, 1)},
		address, change...)
}

func (w testNetwork) startWith(disk testDisk, address string, change ...func(*raft.Config)) *testNode {
	w.t.Helper()
	config := raft.DefaultConfig()
	config.LocalID, config.Logger, config.TrailingLogs = raft.ServerID(address), hclog.NewNullLogger(), 1000
	config.HeartbeatTimeout, config.ElectionTimeout, config.LeaderLeaseTimeout = HeartbeatTimeout, ElectionTimeout,
		LeaderLeaseTimeout
	for _, f := range change {
		f(config)
	}
	stream := w.listen(address)
	n := &testNode{machine: new(testMachine), disk: disk}
	n.transport = NewTransport(Config{
		Stream: stream, Logger: config.Logger, Spool: spoolInMemory,
		CheckRequest: func(any) error { return nil }, MayCampaign: func() bool { return true },
	})
	// fails after a restart
	_ = raft.BootstrapCluster(config, disk, disk, disk.snapshots, n.transport, voters(n1, n2, n3))
	var err error
	n.Raft, err = raft.NewRaft(config, NewMachine(n.machine, disk, disk.snapshots), disk, disk, disk.snapshots,
		n.transport)
	if err != nil {
		w.t.Fatal(err)
	}
	n.transport.Start(n.Raft)
	n.stop = sync.OnceFunc(func() {
		stopped := n.Shutdown()
		_ = n.transport.Close()
		stream.process.Disconnect(false)
		_ = stopped.Error()
		n.transport.Wait()
	})
	w.t.Cleanup(n.stop)
	return n
}

// startCluster starts n1 as the leader, and two followers.
func (w testNetwork) startCluster() (leader, second, third *testNode) {
	leader, second, third = w.start(n1), w.start(n2, withoutElections), w.start(n3, withoutElections)
	time.Sleep(3 * time.Second)
	leader.mustApply(w.t, "first")
	return leader, second, third
}

func withoutElections(c *raft.Config) { c.HeartbeatTimeout, c.ElectionTimeout = time.Hour, time.Hour }

func spoolInMemory(snapshot io.Reader, size int64) (io.ReadCloser, error) {
	var content bytes.Buffer
	_, err := io.CopyN(&content, snapshot, size)
	return io.NopCloser(&content), err
}

func voters(addresses ...string) (c raft.Configuration) {
	for _, a := range addresses {
		c.Servers = append(c.Servers, raft.Server{ID: raft.ServerID(a), Address: raft.ServerAddress(a)})
	}
	return c
}

func header(address string) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(address), Addr: []byte(address)}
}

func (n *testNode) mustApply(t *testing.T, command string) {
	t.Helper()
	if err := n.Apply([]byte(command), time.Second).Error(); err != nil {
		t.Fatalf("apply a command: %v", err)
	}
}

func (n *testNode) wantState(t *testing.T, want ...string) {
	t.Helper()
	synctest.Wait()
	if got := n.machine.get(); !slices.Equal(got, want) {
		t.Errorf("the state is %q, want %q", got, want)
	}
}

// testMachine has the commands as its state.
type testMachine struct {
	mu       sync.Mutex
	commands []string
	persist  time.Duration // how long a snapshot takes
}

func (m *testMachine) get() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.commands)
}

func (m *testMachine) Apply(entry *raft.Log) any { return m.ApplyBatch([]*raft.Log{entry})[0] }

func (m *testMachine) ApplyBatch(entries []*raft.Log) []any {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, entry := range entries {
		if entry.Type == raft.LogCommand {
			m.commands = append(m.commands, string(entry.Data))
		}
	}
	return make([]any, len(entries))
}

func (m *testMachine) Restore(content io.ReadCloser) error {
	b, err := io.ReadAll(content)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.commands = strings.Split(string(b), ",")
	return err
}

func (m *testMachine) Snapshot() (raft.FSMSnapshot, error) {
	return testSnapshot{strings.Join(m.get(), ","), m.persist}, nil
}

type testSnapshot struct {
	content string
	takes   time.Duration
}

func (s testSnapshot) Persist(sink raft.SnapshotSink) error {
	time.Sleep(s.takes)
	_, err := io.WriteString(sink, s.content)
	return err
}

func (testSnapshot) Release() {}

// testPeer is another node whose messages to n1 the test sends itself. It has none of the workarounds.
type testPeer struct {
	*raft.NetworkTransport
	t       *testing.T
	address string
	stop    func()
}

func (w testNetwork) peer(address string) testPeer {
	stream := w.listen(address)
	p := testPeer{t: w.t, address: address,
		NetworkTransport: raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: stream, Timeout: time.Hour, Logger: hclog.NewNullLogger(),
		})}
	p.stop = sync.OnceFunc(func() {
		_ = p.Close()
		stream.process.Disconnect(false)
	})
	w.t.Cleanup(p.stop)
	return p
}

// position is an entry of the log.
type position struct{ term, index uint64 }

// commands returns the entries from first to last. The command of entry 5 in term 2 is "2/5".
func commands(term, first, last uint64) (entries []*raft.Log) {
	for index := first; index <= last; index++ {
		entries = append(entries, &raft.Log{Index: index, Term: term, Data: fmt.Appendf(nil, "%d/%d", term, index)})
	}
	return entries
}

// append sends entries as the leader of a term, and reports whether they were accepted.
func (p testPeer) append(term uint64, previous position, committed uint64, entries ...*raft.Log) bool {
	var response raft.AppendEntriesResponse
	err := p.AppendEntries(n1, n1, &raft.AppendEntriesRequest{
		RPCHeader: header(p.address), Term: term, PrevLogEntry: previous.index, PrevLogTerm: previous.term,
		Entries: entries, LeaderCommitIndex: committed,
	}, &response)
	return err == nil && response.Success
}

func (p testPeer) mustAppend(term uint64, previous position, committed uint64, entries ...*raft.Log) {
	p.t.Helper()
	if !p.append(term, previous, committed, entries...) {
		p.t.Fatalf("the entries after %+v were refused", previous)
	}
}

func (p testPeer) heartbeat(term uint64) bool { return p.append(term, position{}, 0) }

// snapshot sends a snapshot as the leader of a term, and reports whether it was accepted.
func (p testPeer) snapshot(term uint64, last position, size int, content io.Reader) bool {
	var response raft.InstallSnapshotResponse
	err := p.InstallSnapshot(n1, n1, &raft.InstallSnapshotRequest{
		RPCHeader: header(p.address), SnapshotVersion: 1, Term: term, LastLogIndex: last.index, LastLogTerm: last.term,
		Configuration: raft.EncodeConfiguration(voters(n1, n2, n3)), ConfigurationIndex: 1, Size: int64(size),
	}, &response, content)
	return err == nil && response.Success
}

// mustSendSnapshot sends a snapshot whose state is the command "snapshot".
func (p testPeer) mustSendSnapshot(term uint64, last position) {
	p.t.Helper()
	if !p.snapshot(term, last, len("snapshot"), strings.NewReader("snapshot")) {
		p.t.Fatalf("the snapshot up to %+v was refused", last)
	}
}

// askForVote reports whether n1 grants the pre-vote, and whether it grants the vote.
func (p testPeer) askForVote(term uint64, last position) (preVote, vote bool) {
	p.t.Helper()
	var first raft.RequestPreVoteResponse
	var second raft.RequestVoteResponse
	err := p.RequestPreVote(n1, n1, &raft.RequestPreVoteRequest{
		RPCHeader: header(p.address), Term: term, LastLogIndex: last.index, LastLogTerm: last.term,
	}, &first)
	if err == nil {
		err = p.RequestVote(n1, n1, &raft.RequestVoteRequest{
			RPCHeader: header(p.address), Term: term, LastLogIndex: last.index, LastLogTerm: last.term,
		}, &second)
	}
	if err != nil {
		p.t.Fatal(err)
	}
	return first.Granted, second.Granted
}
