package fsm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/checkpoint"
	"github.com/musterhq/muster/store/codec"
)

// stateBytes returns the snapshot of a machine.
func stateBytes(t interface{ Fatal(args ...any) }, m *Machine) []byte {
	var b bytes.Buffer
	if err := WriteSnapshot(&b, m.State()); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestSameLogGivesSameState(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		entries := drawLog(t)
		one, other := newMachine(), newMachine()
		applyInBatches(t, one, entries)
		applyInBatches(t, other, entries)
		if !bytes.Equal(stateBytes(t, one), stateBytes(t, other)) {
			t.Fatal("the states differ")
		}
		if one.State().Hash() != other.State().Hash() {
			t.Fatal("the hashes differ")
		}
	})
}

func TestReplayOverCheckpointGivesSameState(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		entries := drawLog(t)
		whole := newMachine()
		whole.ApplyBatch(entries)

		stopped := newMachine()
		stopped.ApplyBatch(entries[:rapid.IntRange(0, len(entries)).Draw(t, "checkpoint after")])
		restarted := NewMachine(throughFile(t, stopped.State()), stopped.clusterID)
		applyInBatches(t, restarted, entries) // Raft shows the log from its own snapshot on, checkpoint or not

		if !bytes.Equal(stateBytes(t, whole), stateBytes(t, restarted)) {
			t.Fatal("the state after a restart differs")
		}
	})
}

// throughFile saves a state in a checkpoint and loads it again.
func throughFile(t *rapid.T, image store.State) store.State {
	path := filepath.Join(tempDir(t), "state.db")
	open := func() (*checkpoint.File, store.State) {
		file, err := checkpoint.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		loaded, err := file.Load()
		if err != nil {
			t.Fatal(err)
		}
		return file, loaded
	}
	file, _ := open()
	if err := errors.Join(file.Save(image), file.Close()); err != nil {
		t.Fatal(err)
	}
	file, loaded := open()
	if err := file.Close(); err != nil {
		t.Fatal(err)
	}
	return loaded
}

func TestUnreadableEntryStopsTheMachine(t *testing.T) {
	newer := entryOf(2, writeOf(registerOp("orders", "i2", "1")))
	newer.Data = encodeVersion(CommandVersion+1, newer.Data)
	flipped := entryOf(2, writeOf(registerOp("orders", "i2", "1")))
	flipped.Data[len(flipped.Data)/2] ^= 1

	unknown := &raft.Log{Index: 2, Data: encodeEntry(1, time.Unix(2, 0), "leader", [][]byte{encodeCommand('?', nil)})}

	for name, bad := range map[string]*raft.Log{
		"of an unknown kind": unknown, "of a newer version": newer, "with a flipped bit": flipped, "empty": {Index: 2},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMachine()
			mustApply(t, m, entryOf(1, writeOf(registerOp("orders", "i1", "1"))))
			m.ApplyBatch([]*raft.Log{bad, entryOf(3, writeOf(registerOp("orders", "i3", "1")))})
			if err := <-m.Failed(); !errors.Is(err, errUnreadable) {
				t.Errorf("failed with %v; want errUnreadable", err)
			}
			if m.Applied() != 1 {
				t.Errorf("applied up to %d: what follows an unread entry must not be applied", m.Applied())
			}
			if _, err := m.Snapshot(); err == nil {
				t.Error("a snapshot was taken of a machine that stopped")
			}
		})
	}
}

// listener is an [Observer] that records its calls.
type listener struct{ notified []string }

func (l *listener) Applied(changes iter.Seq[operation.Change]) {
	for c := range changes {
		l.notified = append(l.notified, fmt.Sprintf("%s %t", c.Instance().ID, c.Visible()))
	}
}

func (l *listener) Replaced(state *catalog.State) {
	l.notified = append(l.notified, fmt.Sprintf("replaced at %d", state.Index()))
}

func (l *listener) want(t *testing.T, when string, notified ...string) {
	t.Helper()
	if !slices.Equal(l.notified, notified) {
		t.Errorf("%s: notified of %q, want %q", when, l.notified, notified)
	}
	l.notified = nil
}

// The lessor needs to know that a lease was renewed, which watchers do not see.
func TestObserverSeesAllChanges(t *testing.T) {
	m, l := newMachine(), &listener{}
	m.Observe(l)
	leased := registerOp("orders", "i1", "1")
	leased.Instance.Lease = &registry.Lease{TTL: registry.Duration(time.Second)}
	m.ApplyBatch([]*raft.Log{
		entryOf(1, writeOf(leased), writeOf(registerOp("orders", "i2", "1"))),
		entryOf(2, writeOf(leased)),
		entryOf(3, writeOf(operation.Deregister{Service: "orders", ID: "i2"})),
	})
	l.want(t, "writes", "i1 true", "i2 true", "i1 false", "i2 true")
	mustApply(t, m, entryOf(4, writeOf(operation.Deregister{Service: "orders", ID: "missing"})))
	l.want(t, "a refusal")
}

func TestObserverSeesReplacedState(t *testing.T) {
	source := newMachine()
	mustApply(t, source, entryOf(9, writeOf(registerOp("orders", "i1", "1"))))

	m, l := newMachine(), &listener{}
	m.Observe(l)
	if err := m.Restore(io.NopCloser(bytes.NewReader(stateBytes(t, source)))); err != nil {
		t.Fatal(err)
	}
	l.want(t, "a snapshot of Raft's", "replaced at 9")

	steps := stepsOf("r", backupOf(t, source), 100)
	apply(t, m, 10, steps...)
	l.want(t, "an operator's restore", fmt.Sprintf("replaced at %d", 9+len(steps)))
}

var errCorrupted = errors.New("a majority of the voters has another state hash")

func TestStoppedMachineAppliesAndWritesNothing(t *testing.T) {
	m := newMachine()
	mustApply(t, m, entryOf(1, writeOf(registerOp("orders", "i1", "1"))))
	begun, err := m.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	if _, ok := m.HashAt(1); !ok || m.Healthy() != nil {
		t.Fatalf("before Stop, HashAt(1) = %v and Healthy() = %v; want true and nil", ok, m.Healthy())
	}
	m.Stop(errCorrupted)
	m.Stop(errors.New("a second reason"))
	if err := m.Healthy(); !errors.Is(err, errCorrupted) {
		t.Errorf("Healthy() = %v, want the first reason", err)
	}
	if response := m.Apply(entryOf(2, writeOf(registerOp("orders", "i2", "1")))); response != nil || m.Applied() != 1 {
		t.Errorf("Apply() = %v, and the state is at index %d; want nil and 1", response, m.Applied())
	}
	if _, ok := m.HashAt(1); ok {
		t.Error("HashAt returned the hash of a corrupted state")
	}
	if _, err := m.Backup(); !errors.Is(err, errCorrupted) {
		t.Errorf("Backup() = %v; want errCorrupted", err)
	}
	if _, err := m.Snapshot(); !errors.Is(err, errCorrupted) {
		t.Errorf("Snapshot() = %v; want errCorrupted", err)
	}
	sink := &memorySink{}
	if err := begun.Persist(sink); !errors.Is(err, errCorrupted) || sink.closed {
		t.Errorf("a snapshot begun before Stop: Persist() = %v, closed: %v; want errCorrupted and false", err,
			sink.closed)
	}
}

// savedImages is a checkpoint in memory.
type savedImages []store.State

func (s *savedImages) Save(image store.State) error {
	*s = append(*s, image)
	return nil
}

func TestStoppedMachineWritesNoCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine()
		mustApply(t, m, entryOf(1, writeOf(registerOp("orders", "i1", "1"))))
		ctx, cancel := context.WithCancel(t.Context())
		var saved savedImages
		var running sync.WaitGroup
		running.Go(func() { _ = m.RunCheckpoints(ctx, &saved) })
		time.Sleep(2 * checkpointInterval)
		synctest.Wait() // A checkpoint is due at this instant, and must not see the next write.
		mustApply(t, m, entryOf(2, writeOf(registerOp("orders", "i2", "1"))))
		m.Stop(errCorrupted)
		time.Sleep(2 * checkpointInterval)
		cancel()
		running.Wait()
		if len(saved) != 1 || saved[0].Index != 1 {
			t.Errorf("%d checkpoints were written, want only the one before Stop", len(saved))
		}
	})
}

func wantFloor(t *testing.T, m *Machine, service string) {
	t.Helper()
	s := m.Catalog().State()
	if s.ChangeLogFloor() != s.Index() {
		t.Errorf("the state is at %d and its history begins at %d; want the same index", s.Index(), s.ChangeLogFloor())
	}
	if _, complete := s.Service(service).DiffSince(s.Service(service).Index() - 1); complete {
		t.Error("a service claims to know what was before it was loaded")
	}
}

// Otherwise a watcher with an older position would miss the instances that the restore has removed.
func TestRestoredStateHasNoChangeHistory(t *testing.T) {
	m := newMachine()
	mustApply(t, m, entryOf(10, writeOf(registerOp("service-00000", "i0", "1"))))
	if floor := m.Catalog().State().ChangeLogFloor(); floor != 0 {
		t.Errorf("the history of a machine that saw everything begins at %d; want 0", floor)
	}

	fetched := newMachine()
	if err := fetched.Restore(io.NopCloser(bytes.NewReader(stateBytes(t, m)))); err != nil {
		t.Fatal(err)
	}
	wantFloor(t, fetched, "service-00000")

	apply(t, m, 40, stepsOf("r", backupOf(t, populated(t, 1, 25)), 900)...)
	wantFloor(t, m, "service-00000")
}

func TestTimesOfAnInstanceAreThoseOfTheEntries(t *testing.T) {
	document := func(zone string) operation.Register {
		i := registry.Instance{
			Service: "s", ID: "i", Address: "127.0.0.1", Port: 80, Zone: zone, StatusSince: 1,
			Lease:  &registry.Lease{TTL: registry.Duration(time.Second), ExpiredAt: 1},
			Checks: []registry.Check{{Type: registry.CheckTCP, ChangedAt: 1}},
		}
		return operation.Register{Instance: i.Normalize()}
	}
	report := func(status registry.Status, output string) operation.Operation {
		return operation.ReportHealth{
			Service: "s", ID: "i", Check: "tcp", Report: registry.Report{Status: status, Output: output},
		}
	}
	maintenance := func(reason string) operation.Operation {
		return operation.SetMaintenance{
			Service: "s", ID: "i", Maintenance: registry.Maintenance{Enabled: true, Reason: reason},
		}
	}
	lease := func(index uint64) operation.LeaseName {
		return operation.LeaseName{Service: "s", ID: "i", Index: index}
	}

	type seconds struct{ status, lease, check registry.Time } // Entry n is proposed in second n.
	steps := []struct {
		op   operation.Operation
		want seconds
	}{
		{document("a"), seconds{1, 0, 1}},
		{report(registry.Healthy, ""), seconds{2, 0, 2}},
		{report(registry.Healthy, "another output"), seconds{2, 0, 2}},
		{report(registry.Warning, ""), seconds{2, 0, 4}},
		{document("a"), seconds{2, 0, 4}},
		{document("b"), seconds{2, 0, 4}},
		{operation.ExpireLease{LeaseName: lease(6)}, seconds{7, 7, 4}},
		{maintenance("one"), seconds{8, 7, 4}},
		{maintenance("two"), seconds{8, 7, 4}},
		{operation.ReviveLease{LeaseName: lease(6)}, seconds{10, 0, 4}},
		{operation.ExpireLease{LeaseName: lease(10)}, seconds{11, 11, 4}},
		{document("b"), seconds{12, 0, 12}},
	}
	m := newMachine()
	var versions []*registry.Instance
	for n, step := range steps {
		versions = append(versions,
			mustApply(t, m, entryOf(uint64(n+1), writeOf(step.op)))[0].outcome.Results[0].Instance)
	}
	for n, version := range versions { // Later entries must not have changed a version.
		i, err := codec.DecodeInstance(codec.AppendInstance(nil, version))
		if err != nil {
			t.Fatal(err)
		}
		if got := (seconds{
			i.StatusSince / 1000, i.Lease.ExpiredAt / 1000, i.Checks[0].ChangedAt / 1000,
		}); got != steps[n].want {
			t.Errorf("after entry %d: got %d, want %d", n+1, got, steps[n].want)
		}
		if registered := document(i.Zone); codec.Digest(i) != codec.Digest(&registered.Instance) {
			t.Errorf("after entry %d: the digest has changed", n+1)
		}
	}
}
