package fsm

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/checkpoint"
)

// errLost is the error of a step whose result was lost.
var errLost = fault.Unknown(fault.ErrNoLeader)

// electionLimit is how long a command waits for a leader.
const electionLimit = 7 * time.Second

// fakeLog is the log of a cluster. It applies each command in an entry of its own.
type fakeLog struct {
	machine  *Machine
	noLeader atomic.Bool
	index    uint64
}

func (l *fakeLog) propose(ctx context.Context, op Operation) (Result, error) {
	waited := time.Duration(0)
	for ; l.noLeader.Load() && waited < electionLimit && ctx.Err() == nil; waited += time.Millisecond {
		time.Sleep(time.Millisecond)
	}
	if ctx.Err() != nil {
		return Result{}, fault.ErrTimeout
	}
	if l.noLeader.Load() {
		return Result{}, fault.ErrNoLeader
	}
	time.Sleep(time.Millisecond)
	l.index++
	entry := encodeEntry(CommandVersion, time.Now(), "leader", [][]byte{op.Command()})
	result := l.machine.Apply(&raft.Log{Index: l.index, Term: 1, Type: raft.LogCommand, Data: entry}).([]any)[0]
	err, _ := result.(error)
	applied, _ := result.(Result)
	return applied, err
}

// restoring restores a snapshot over a registry with one instance. The function pass decides what happens to each step.
func restoring(t *testing.T, pass func(log *fakeLog, s restoreStep, carry func() (Result, error)) (Result, error),
	look func(t *testing.T, m *Machine, restored Result, err error)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		log := &fakeLog{machine: newMachine()}
		if _, err := log.propose(t.Context(), writeOf(registerOp("old", "i0", "1"))); err != nil {
			t.Fatal(err)
		}
		propose := func(ctx context.Context, op Operation) (Result, error) {
			return pass(log, op.(restoreStep), func() (Result, error) { return log.propose(ctx, op) })
		}
		snapshot := largeBackup(t)
		restored, err := Restore(t.Context(), propose, codec.Client{}, bytes.NewReader(snapshot), sha256.Sum256(snapshot))
		synctest.Wait()
		look(t, log.machine, restored, err)
	})
}

// largeBackup returns a snapshot with several chunks.
func largeBackup(t *testing.T) []byte {
	t.Helper()
	m := newMachine()
	for n := range 2000 {
		op := registerOp("orders", fmt.Sprintf("i%05d", n), "1")
		for key := range 4 {
			op.Instance.Metadata[fmt.Sprint(key)] = strings.Repeat("v", 100)
		}
		mustApply(t, m, entryOf(uint64(n+1), writeOf(op)))
	}
	b := backupOf(t, m)
	if len(b) < 3*maxChunkSize {
		t.Fatalf("%d bytes are too few", len(b))
	}
	return b
}

func wantRestored(t *testing.T, m *Machine, restored Result, err error) {
	t.Helper()
	state := m.Catalog().State()
	if err != nil || state.Len() != 2000 || state.Service("orders").Len() != 2000 || restored.Index != state.Service("orders").Index() {
		t.Errorf("restored %+v, error %v; the state is at %d; want 2000 instances of one service", restored, err, state.Index())
	}
	if state.Len() != 2000 {
		t.Errorf("the state has %d instances; want 2000", state.Len())
	}
	if s := m.current.Load().Restore(); s.Size() > 0 {
		t.Errorf("%d bytes are still staged", s.Size())
	}
}

func wantUntouched(t *testing.T, m *Machine, restored Result) {
	t.Helper()
	if state := m.Catalog().State(); state.Len() != 1 || state.Service("old") == nil || restored.Restored {
		t.Errorf("the state has %d instances, and %+v is said; want the old instance and no restore", state.Len(), restored)
	}
}

func TestRestore(t *testing.T) {
	restoring(t, func(_ *fakeLog, _ restoreStep, carry func() (Result, error)) (Result, error) { return carry() }, wantRestored)
}

func TestRestoreRetriesAfterLostResults(t *testing.T) {
	lost := map[stepKind]int{}
	restoring(t, func(_ *fakeLog, s restoreStep, carry func() (Result, error)) (Result, error) {
		answer, err := carry()
		if lost[s.kind<<32|stepKind(s.number)]++; lost[s.kind<<32|stepKind(s.number)] < 3 {
			return Result{}, errLost
		}
		return answer, err
	}, wantRestored)
}

func TestRestoreRetriesAfterLostSteps(t *testing.T) {
	lost := map[stepKind]int{}
	restoring(t, func(_ *fakeLog, s restoreStep, carry func() (Result, error)) (Result, error) {
		if lost[s.kind<<32|stepKind(s.number)]++; lost[s.kind<<32|stepKind(s.number)] < 3 {
			return Result{}, errLost
		}
		return carry()
	}, wantRestored)
}

func TestRestoreWaitsForALeader(t *testing.T) {
	elections := 0
	restoring(t, func(log *fakeLog, s restoreStep, carry func() (Result, error)) (Result, error) {
		if s.number == 2 && elections == 0 {
			elections++
			log.noLeader.Store(true)
			time.AfterFunc(12*time.Second, func() { log.noLeader.Store(false) })
		}
		return carry()
	}, wantRestored)
}

func TestRestoreWithoutALeaderFails(t *testing.T) {
	var began time.Time
	restoring(t, func(log *fakeLog, s restoreStep, carry func() (Result, error)) (Result, error) {
		if s.number == 2 && began.IsZero() {
			began = time.Now()
			log.noLeader.Store(true)
		}
		return carry()
	}, func(t *testing.T, m *Machine, restored Result, err error) {
		wantUntouched(t, m, restored)
		if !errors.Is(err, fault.ErrNoLeader) || fault.IsUnknown(err) {
			t.Errorf("error %v; want ErrNoLeader with a known outcome", err)
		}
		if took := time.Since(began); took < stepPatience || took > stepPatience+stepTimeout+abortTimeout+electionLimit {
			t.Errorf("it took %s; want stepPatience and at most the timeouts more", took)
		}
	})
}

func TestRestoreIsUnknownWithoutResultOfCommit(t *testing.T) {
	restoring(t, func(_ *fakeLog, s restoreStep, carry func() (Result, error)) (Result, error) {
		if s.kind != stepChunk {
			return Result{}, errLost
		}
		return carry()
	}, func(t *testing.T, m *Machine, restored Result, err error) {
		wantUntouched(t, m, restored)
		if !fault.IsUnknown(err) {
			t.Errorf("error %v; want an unknown outcome", err)
		}
	})
}

func TestRestoreIsUnknownIfAnyCommitAttemptWas(t *testing.T) {
	sent := false
	restoring(t, func(log *fakeLog, s restoreStep, carry func() (Result, error)) (Result, error) {
		if s.kind == stepCommit && !sent {
			sent = true
			log.noLeader.Store(true)
			return Result{}, errLost
		}
		return carry()
	}, func(t *testing.T, m *Machine, restored Result, err error) {
		wantUntouched(t, m, restored)
		if !fault.IsUnknown(err) {
			t.Errorf("error %v; want an unknown outcome", err)
		}
	})
}

func TestAbortDecidesUnknownCommit(t *testing.T) {
	t.Run("it went through", func(t *testing.T) {
		restoring(t, func(_ *fakeLog, s restoreStep, carry func() (Result, error)) (Result, error) {
			answer, err := carry()
			if s.kind == stepCommit {
				return Result{}, errLost
			}
			return answer, err
		}, wantRestored)
	})
	t.Run("it never will", func(t *testing.T) {
		restoring(t, func(_ *fakeLog, s restoreStep, carry func() (Result, error)) (Result, error) {
			if s.kind == stepCommit {
				return Result{}, errLost
			}
			return carry()
		}, func(t *testing.T, m *Machine, restored Result, err error) {
			wantUntouched(t, m, restored)
			if !errors.Is(err, fault.ErrTimeout) || fault.IsUnknown(err) {
				t.Errorf("error %v; want ErrTimeout with a known outcome", err)
			}
		})
	})
}

func TestLaterRestoreReplacesEarlierOne(t *testing.T) {
	other := stepsOf("other", []byte("whatever"), 100)
	restoring(t, func(log *fakeLog, s restoreStep, carry func() (Result, error)) (Result, error) {
		if s.number == 2 && s.kind == stepChunk {
			if _, err := log.propose(context.Background(), other[0]); err != nil {
				t.Error(err)
			}
		}
		return carry()
	}, func(t *testing.T, m *Machine, restored Result, err error) {
		wantUntouched(t, m, restored)
		if !errors.Is(err, fault.ErrConflict) || fault.IsUnknown(err) {
			t.Errorf("error %v; want ErrConflict with a known outcome", err)
		}
		if s := m.current.Load().Restore(); s.ID() != "other" {
			t.Errorf("%q is staged: the loser dropped what is not its own", s.ID())
		}
	})
}

// The result of the commit is lost, and another restore is finished before the next attempt. The first restore must not
// return that nothing was changed.
func TestRestoreIsUnknownIfAnotherFollowedAtOnce(t *testing.T) {
	other := stepsOf("other", emptyBackup(t), 100)
	restoring(t, func(log *fakeLog, s restoreStep, carry func() (Result, error)) (Result, error) {
		answer, err := carry()
		if s.kind != stepCommit || other == nil {
			return answer, err
		}
		for _, o := range other {
			if _, err := log.propose(context.Background(), o); err != nil {
				t.Error(err)
			}
		}
		other = nil
		return Result{}, errLost
	}, func(t *testing.T, m *Machine, _ Result, err error) {
		if m.Catalog().State().Len() != 0 {
			t.Fatal("the other restore did not go through")
		}
		if !fault.IsUnknown(err) || !errors.Is(err, fault.ErrConflict) {
			t.Errorf("error %v; want ErrConflict with an unknown outcome", err)
		}
	})
}

// emptyBackup returns the snapshot of an empty registry.
func emptyBackup(t *testing.T) []byte {
	m := newMachine()
	mustApply(t, m, entryOf(1, writeOf(registerOp("old", "i0", "1"))))
	mustApply(t, m, entryOf(2, writeOf(operation.Deregister{Service: "old", ID: "i0"})))
	return backupOf(t, m)
}

func TestCanceledRestoreLeavesNoChunks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &fakeLog{machine: newMachine()}
		if _, err := log.propose(t.Context(), writeOf(registerOp("old", "i0", "1"))); err != nil {
			t.Fatal(err)
		}
		snapshot := largeBackup(t)
		ctx, cancel := context.WithCancelCause(t.Context())
		stopping := errors.New("the node stops")
		staged := 0
		source := io.TeeReader(iotest.HalfReader(bytes.NewReader(snapshot)), writerFunc(func([]byte) {
			if staged = log.machine.current.Load().Restore().Size(); staged > 0 {
				cancel(stopping)
			}
		}))
		restored, err := Restore(ctx, log.propose, codec.Client{}, source, sha256.Sum256(snapshot))
		if staged == 0 || !errors.Is(err, stopping) || fault.IsUnknown(err) {
			t.Errorf("staged %d bytes, then error %v; want some bytes and the cause of the cancellation", staged, err)
		}
		wantUntouched(t, log.machine, restored)
		if s := log.machine.current.Load().Restore(); s.ID() != "" {
			t.Errorf("%d bytes are still staged", s.Size())
		}
	})
}

type writerFunc func([]byte)

func (f writerFunc) Write(b []byte) (int, error) {
	f(b)
	return len(b), nil
}

// slowSink is a [raft.SnapshotSink] that blocks until go is closed.
type slowSink struct {
	memorySink
	reached sync.Once
	begun   chan struct{} // closed when the first bytes come
	goOn    chan struct{}
}

func (s *slowSink) Write(b []byte) (int, error) {
	s.reached.Do(func() { close(s.begun) })
	<-s.goOn
	return s.memorySink.Write(b)
}

// Restore must not wait until a snapshot or a checkpoint is written.
func TestRestoreDuringSnapshotAndCheckpoint(t *testing.T) {
	m := newMachine()
	for index := uint64(1); index <= 50; index++ {
		mustApply(t, m, entryOf(index, writeOf(registerOp("orders", fmt.Sprintf("i%d", index), "1"))))
	}
	before := stateBytes(t, m)
	path := filepath.Join(t.TempDir(), "state.db")
	file, err := checkpoint.Open(path)
	if err == nil {
		_, err = file.Load()
	}
	if err != nil {
		t.Fatal(err)
	}
	held, err := m.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	sink := &slowSink{begun: make(chan struct{}), goOn: make(chan struct{})}
	persisted := make(chan error, 1)
	go func() { persisted <- held.Persist(sink) }()
	<-sink.begun
	image := m.State() // which the checkpoint's writer has in its hands

	newer := newMachine()
	for index := uint64(1); index <= 80; index++ {
		mustApply(t, newer, entryOf(index, writeOf(registerOp("payments", fmt.Sprintf("i%d", index), "2"))))
	}
	theirs := stateBytes(t, newer)
	restored := make(chan error, 1)
	go func() { restored <- m.Restore(io.NopCloser(bytes.NewReader(theirs))) }()
	select {
	case err := <-restored:
		if err != nil {
			t.Fatal(err)
		}
	case <-time.After(30 * time.Second):
		t.Fatal("the restore waits for the snapshot that is being written")
	}
	if got := stateBytes(t, m); !bytes.Equal(got, theirs) {
		t.Error("the machine does not hold what was restored")
	}

	close(sink.goOn)
	if err := <-persisted; err != nil || !bytes.Equal(sink.Bytes(), before) {
		t.Errorf("the snapshot is not the state of its moment, %v", err)
	}
	for _, image := range []store.State{image, m.State()} {
		if err := file.Save(image); err != nil {
			t.Fatal(err)
		}
	}
	if err := file.Close(); err != nil {
		t.Fatal(err)
	}
	again, err := checkpoint.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	loaded, err := again.Load()
	if err := errors.Join(err, again.Close()); err != nil || loaded.Index != 80 || loaded.Hash() != m.State().Hash() {
		t.Errorf("the checkpoint holds index %d, %v; want the state at 80", loaded.Index, err)
	}
	if _, err := loaded.Registry.Instance("orders", "i1"); !errors.Is(err, registry.ErrServiceNotFound) {
		t.Errorf("of before the restore it still has: %v", err)
	}
}

func TestRetainedMaintenanceIsTheSameOnAllNodes(t *testing.T) {
	leader := newMachine()
	leader.SetMaintenanceRetention(1000 * time.Hour)
	path := filepath.Join(t.TempDir(), "state.db")
	load := func() (*checkpoint.File, store.State) {
		file, err := checkpoint.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		state, err := file.Load()
		if err != nil {
			t.Fatal(err)
		}
		return file, state
	}
	var ops []operation.Operation
	for _, id := range []string{"i2", "i1", "i3"} {
		on := operation.SetMaintenance{Service: "orders", ID: id, Maintenance: registry.Maintenance{Enabled: true, Reason: id}}
		ops = append(ops, registerOp("orders", id, "1"), on, operation.Deregister{Service: "orders", ID: id})
	}
	for n, op := range append(ops, operation.SetMaintenance{Service: "orders", ID: "i2"}) {
		entry := entryOf(uint64(n + 1))
		entry.Data = leader.EncodeEntry(1, "leader", [][]byte{writeOf(op).Command()})
		mustApply(t, leader, entry)
		file, state := load() // The follower restarts before each entry.
		follower := NewMachine(state, leader.clusterID)
		mustApply(t, follower, entry)
		if err := errors.Join(file.Save(follower.State()), file.Close()); err != nil {
			t.Fatal(err)
		}
	}
	want := leader.State().Registry.Retained()
	if len(want) != 2 || time.Until(want[0].Until.Time()) < 999*time.Hour {
		t.Fatalf("retained: %+v", want)
	}
	file, state := load()
	defer func() { _ = file.Close() }()
	installed, restored := newMachine(), newMachine()
	if err := installed.Restore(io.NopCloser(bytes.NewReader(backupOf(t, leader)))); err != nil {
		t.Fatal(err)
	}
	apply(t, restored, 1, stepsOf("restore", backupOf(t, leader), 1000)...)
	for _, m := range []*Machine{NewMachine(state, leader.clusterID), installed, restored} {
		wantConsistent(t, m)
		if diff := cmp.Diff(want, m.State().Registry.Retained()); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	}
}
