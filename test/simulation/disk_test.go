package simulation

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/diskstall"
)

// content is everything that a node stores on its disk.
type content struct {
	entries     map[uint64]*raft.Log
	first, last uint64 // entries; 0 if there are none
	values      map[string][]byte
	snapshots   []snapshot // newest first
	checkpoint  store.State
}

type snapshot struct {
	meta raft.SnapshotMeta
	data []byte
}

func newContent() content {
	return content{
		entries: map[uint64]*raft.Log{}, values: map[string][]byte{}, checkpoint: store.NewState(),
	}
}

func (c content) clone() content {
	c.entries, c.values, c.snapshots = maps.Clone(c.entries), maps.Clone(c.values), slices.Clone(c.snapshots)
	return c
}

// disk is a disk as one process sees it. It implements [consensus.Storage], [raft.LogStore], [raft.StableStore],
// [raft.SnapshotStore] and [fsm.Checkpoint].
//
// A write takes effect when it is synced, which takes time. After the process was killed, the next one gets a disk with
// the same content. A process that is still exiting can't change it.
type disk struct {
	process *process
	stalls  *diskstall.Monitor
	writing chan struct{} // a mutex for the file of the log

	mu       sync.Mutex
	random   *rand.Rand
	syncTime time.Duration // mean
	hung     chan struct{} // closed when the disk works again; nil while it works
	hungAt   time.Time
	content  content
	syncing  func(*content) // the write that is being synced
	voteTerm []byte         // of a vote whose candidate was not written yet
}

func newDisk(p *process, c content, stalls *diskstall.Monitor, random *rand.Rand) *disk {
	return &disk{
		process: p, stalls: stalls, writing: make(chan struct{}, 1), random: random,
		syncTime: time.Millisecond, content: c,
	}
}

// kill returns what the next process finds on the disk. A write that was being synced may be lost.
func (d *disk) kill() content {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := d.content.clone()
	if d.syncing != nil && d.random.IntN(2) == 0 {
		d.syncing(&c)
	}
	return c
}

func (d *disk) setSyncTime(mean time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.syncTime = mean
}

// hang blocks all syncs until resume is called, or the process is killed.
func (d *disk) hang() (resume func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.hung != nil {
		return func() {}
	}
	d.hung, d.hungAt = make(chan struct{}), time.Now()
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		close(d.hung)
		d.hung = nil
	}
}

// hangsFor returns for how long the disk has been hanging, or 0.
func (d *disk) hangsFor() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.hung == nil {
		return 0
	}
	return time.Since(d.hungAt)
}

// sync takes the time of a sync. If it hangs, it ends together with that fault, so that no node is still stalled
// afterwards.
func (d *disk) sync() {
	defer d.stalls.Begin("the simulated disk", 0)()
	d.mu.Lock()
	took := d.syncTime/2 + randomDuration(d.random, d.syncTime)
	d.mu.Unlock()
	time.Sleep(took)
	d.mu.Lock()
	hung := d.hung
	d.mu.Unlock()
	if hung != nil {
		select {
		case <-hung:
		case <-d.process.killed:
		}
	}
}

// write makes a change of the log or the stable store durable, one at a time.
func (d *disk) write(change func(*content)) {
	d.writing <- struct{}{}
	defer func() { <-d.writing }()
	d.mu.Lock()
	d.syncing = change
	d.mu.Unlock()
	d.sync()
	d.mu.Lock()
	defer d.mu.Unlock()
	change(&d.content)
	d.syncing = nil
}

// writeFile writes a checkpoint or a snapshot. Writes of the log don't wait for it.
func (d *disk) writeFile(change func(*content)) {
	for range 5 {
		d.sync()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	change(&d.content)
}

// read returns the current content. The caller must not change it.
func (d *disk) read() content {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.content
}

// Save implements [fsm.Checkpoint].
func (d *disk) Save(state store.State) error {
	d.writeFile(func(c *content) { c.checkpoint = state })
	return nil
}

// The log.

func (d *disk) FirstIndex() (uint64, error) { return d.read().first, nil }
func (d *disk) LastIndex() (uint64, error)  { return d.read().last, nil }

func (d *disk) GetLog(index uint64, to *raft.Log) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	entry := d.content.entries[index]
	if entry == nil {
		return raft.ErrLogNotFound
	}
	*to = *entry
	return nil
}

func (d *disk) StoreLog(entry *raft.Log) error { return d.StoreLogs([]*raft.Log{entry}) }

func (d *disk) StoreLogs(entries []*raft.Log) error {
	d.write(func(c *content) {
		for _, entry := range entries {
			c.entries[entry.Index] = entry
			c.last = max(c.last, entry.Index)
			if c.first == 0 || entry.Index < c.first {
				c.first = entry.Index
			}
		}
	})
	return nil
}

func (d *disk) DeleteRange(first, last uint64) error {
	d.write(func(c *content) {
		maps.DeleteFunc(c.entries, func(index uint64, _ *raft.Log) bool { return first <= index && index <= last })
		c.first, c.last = 0, 0
		if len(c.entries) > 0 {
			indexes := slices.Collect(maps.Keys(c.entries))
			c.first, c.last = slices.Min(indexes), slices.Max(indexes)
		}
	})
	return nil
}

// The stable store.

func (d *disk) Set(key, value []byte) error {
	term := d.voteTerm
	d.write(func(c *content) {
		if n := d.process.on; string(key) == "CurrentTerm" {
			n.simulation.invariants.checkTerm(n, parseNumber(c.values["CurrentTerm"]), parseNumber(value))
		}
		c.values[string(key)] = bytes.Clone(value)
		if string(key) == "LastVoteCand" {
			c.values["LastVoteTerm"] = term
		}
	})
	return nil
}

var errNotFound = errors.New("not found") // Raft compares the error message.

func (d *disk) Get(key []byte) ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	value, ok := d.content.values[string(key)]
	if !ok {
		return nil, errNotFound
	}
	return value, nil
}

// SetUint64 keeps the term of a vote in memory until Raft writes the candidate, as package raftlog does.
func (d *disk) SetUint64(key []byte, value uint64) error {
	text := strconv.AppendUint(nil, value, 10)
	if string(key) == "LastVoteTerm" {
		d.voteTerm = text
		return nil
	}
	return d.Set(key, text)
}

func (d *disk) GetUint64(key []byte) (uint64, error) {
	text, err := d.Get(key)
	return parseNumber(text), err
}

// parseNumber returns 0 for a value that is missing.
func parseNumber(text []byte) uint64 {
	n, _ := strconv.ParseUint(string(text), 10, 64)
	return n
}

// Snapshots.

func (d *disk) Create(
	version raft.SnapshotVersion, index, term uint64, c raft.Configuration, configurationIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	return &snapshotSink{disk: d, meta: raft.SnapshotMeta{
		Version: version, ID: fmt.Sprintf("%d-%d", term, index), Index: index, Term: term,
		Configuration: c, ConfigurationIndex: configurationIndex,
	}}, nil
}

func (d *disk) List() (metas []*raft.SnapshotMeta, err error) {
	for _, s := range d.read().snapshots {
		metas = append(metas, &s.meta)
	}
	return metas, nil
}

func (d *disk) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	for _, s := range d.read().snapshots {
		if s.meta.ID == id {
			return &s.meta, io.NopCloser(bytes.NewReader(s.data)), nil
		}
	}
	return nil, nil, errNotFound
}

// snapshotSink is a snapshot that is being written.
type snapshotSink struct {
	bytes.Buffer
	disk   *disk
	meta   raft.SnapshotMeta
	closed bool
}

func (s *snapshotSink) ID() string    { return s.meta.ID }
func (s *snapshotSink) Cancel() error { return nil }

// Close stores the snapshot, and keeps the newest two.
func (s *snapshotSink) Close() error {
	if s.closed { // Raft and the state machine both close it.
		return nil
	}
	s.closed = true
	s.disk.writeFile(func(c *content) {
		s.meta.Size = int64(s.Len())
		all := append(slices.Clone(c.snapshots), snapshot{s.meta, s.Bytes()})
		slices.SortStableFunc(all, func(a, b snapshot) int { return cmp.Compare(b.meta.Index, a.meta.Index) })
		c.snapshots = all[:min(len(all), 2)]
	})
	return nil
}

// The methods of [consensus.Storage] follow. They do what package raftlog does with files.

func (d *disk) Log() raft.LogStore { return d }

func (d *disk) Snapshots() raft.SnapshotStore { return d }

func (d *disk) Spool(snapshot io.Reader, size int64) (io.ReadCloser, error) {
	var content bytes.Buffer
	_, err := io.CopyN(&content, snapshot, size)
	return io.NopCloser(&content), err
}

func (d *disk) Sync() error {
	d.write(func(*content) {})
	return nil
}

func (d *disk) Close() error { return nil }

func (d *disk) Recover(applied uint64) (fromCheckpoint bool, err error) {
	c, snapshotIndex := d.read(), d.newestSnapshot().Index
	if applied > max(c.last, snapshotIndex) || c.first > snapshotIndex+1 {
		return false,
			fmt.Errorf("entries are missing: the checkpoint is at %d, the log has %d to %d, the snapshot is at %d",
				applied, c.first, c.last, snapshotIndex)
	}
	return applied >= snapshotIndex, nil
}

func (d *disk) newestSnapshot() raft.SnapshotMeta {
	if snapshots := d.read().snapshots; len(snapshots) > 0 {
		return snapshots[0].meta
	}
	return raft.SnapshotMeta{}
}

func (d *disk) StartRaft(config *raft.Config, machine raft.BatchingFSM, transport raft.Transport) (*raft.Raft, error) {
	d.process.on.simulation.invariants.checkHash(d.process.machine.State()) // The node may have replayed entries.
	r, err := raft.NewRaft(config, checkedMachine{machine, d.process}, d, d, d, transport)
	if err != nil {
		return nil, err
	}
	d.process.raft = r

	// Raft calls it when its state changes.
	r.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		// The goroutines of a killed process run a little longer.
		// They can count its own vote, although that never reached the disk.
		if state, ok := o.Data.(raft.RaftState); ok && state == raft.Leader && d.process.checkKilled(nil) == nil {
			d.process.on.simulation.invariants.checkLeader(d.process.on, r.CurrentTerm())
		}
		return false
	}))
	return r, nil
}

// The simulated log has no limit in bytes.
func (*disk) LogBytes(_, _ uint64) int64        { return 0 }
func (d *disk) NewestSnapshot() (uint64, int64) { return d.newestSnapshot().Index, 0 }
func (d *disk) TestWrite(int) error             { return d.Sync() }
func (*disk) NeedsSnapshot() bool               { return false }
func (*disk) TrimLog(int64) error               { return nil }
