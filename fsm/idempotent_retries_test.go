package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

func keyed(key string, ops ...operation.Operation) Write { return Write{Key: key, Operations: ops} }

// createOp registers an instance that must not exist. So the operation fails if it is applied twice.
func createOp(service, id string) operation.Register {
	op := registerOp(service, id, "1")
	op.If.Absent = true
	return op
}

func TestRetriedWriteGetsTheSameResult(t *testing.T) {
	m := newMachine()
	first := mustApply(t, m, entryOf(5, keyed("k1", createOp("orders", "i1"))))[0]
	again := mustApply(t, m, entryOf(9, keyed("k1", createOp("orders", "i1"))))[0]
	if first.err != nil || again.err != nil {
		t.Fatal(first.err, again.err)
	}
	if diff := cmp.Diff(first.outcome, again.outcome); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if at := m.Catalog().State().Service("orders").Index(); at != 5 {
		t.Errorf("the service changed again, at %d; want 5", at)
	}
}

func TestRetriedWriteGetsTheSameError(t *testing.T) {
	m := newMachine()
	remove := operation.Deregister{Service: "orders", ID: "i1"}
	first := mustApply(t, m, entryOf(1, keyed("k1", remove)))[0]
	mustApply(t, m, entryOf(2, writeOf(createOp("orders", "i1"))))
	again := mustApply(t, m, entryOf(3, keyed("k1", remove)))[0]
	for _, r := range []reply{first, again} {
		if (!errors.Is(r.err, registry.ErrInstanceNotFound) && !errors.Is(r.err, registry.ErrServiceNotFound)) ||
			r.outcome.Index != 1 {
			t.Errorf("at %d: %v; want not found at 1", r.outcome.Index, r.err)
		}
	}
	if m.Catalog().State().Len() != 1 {
		t.Error("the second try removed the instance")
	}
}

func TestRetriedBatchErrorNamesThePosition(t *testing.T) {
	m := newMachine()
	w := keyed("k1", createOp("orders", "i1"), operation.Deregister{Service: "orders", ID: "missing"})
	mustApply(t, m, entryOf(1, w))
	again := mustApply(t, m, entryOf(2, w))[0]
	op, ok := errors.AsType[*operation.Error](again.err)
	if !ok || op.Position != 1 {
		t.Errorf("the error is %v; want one at position 1", again.err)
	}
}

func TestIdempotencyKeyOfAnotherWriteIsRefused(t *testing.T) {
	m := newMachine()
	mustApply(t, m, entryOf(1, keyed("k1", createOp("orders", "i1"))))
	other := mustApply(t, m, entryOf(2, keyed("k1", createOp("orders", "i2"))))[0]
	if !errors.Is(other.err, fault.ErrConflict) || fault.IsUnknown(other.err) {
		t.Errorf("the error is %v; want ErrConflict", other.err)
	}
	if m.Catalog().State().Len() != 1 {
		t.Error("it was applied")
	}
}

func TestRetriedWriteInOneEntryAppliesOnce(t *testing.T) {
	m := newMachine()
	w := keyed("k1", createOp("orders", "i1"))
	both := mustApply(t, m, entryOf(1, w, w))
	if both[0].err != nil || both[1].err != nil || !both[1].outcome.Results[0].Created {
		t.Errorf("got %+v; want two results with Created", both)
	}
}

func TestRetriedWriteReturnsTheRegisteredDocument(t *testing.T) {
	m := newMachine()
	register, report := createOp(
		"orders",
		"i1",
	), operation.ReportHealth{
		Service: "orders",
		ID:      "i1",
		Report:  registry.Report{Status: registry.Unhealthy},
	}
	mustApply(t, m, entryOf(1, keyed("k1", register)))
	mustApply(t, m, entryOf(2, keyed("k2", report)))

	t.Run("the same document: as it stands", func(t *testing.T) {
		again := mustApply(t, m, entryOf(3, keyed("k1", register)))[0].outcome.Results[0].Instance
		if again.Status != registry.Unhealthy || again.ModifyIndex != 2 {
			t.Errorf("got %+v; want unhealthy at index 2", again)
		}
	})
	mustApply(t, m, entryOf(4, writeOf(registerOp("orders", "i1", "2"))))
	t.Run("another document by now: as it was sent", func(t *testing.T) {
		again := mustApply(t, m, entryOf(5, keyed("k1", register)))[0].outcome.Results[0].Instance
		if again.Metadata["version"] != "1" || again.ModifyIndex != 1 {
			t.Errorf("got %+v; want version 1 at index 1", again)
		}
	})
	mustApply(t, m, entryOf(6, writeOf(operation.Deregister{Service: "orders", ID: "i1"})))
	t.Run("gone by now", func(t *testing.T) {
		again := mustApply(t, m, entryOf(7, keyed("k1", register), keyed("k2", report)))
		if again[0].outcome.Results[0].Instance.ModifyIndex != 1 || again[1].err != nil ||
			again[1].outcome.Results[0].Instance.ID != "i1" {
			t.Errorf("got %+v; want i1 at index 1 twice", again)
		}
	})
	if m.Catalog().State().Len() != 0 {
		t.Error("a late response brought the instance back")
	}
}

func TestIdempotencyRecordsSurviveSnapshotsAndCheckpoints(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		entries := drawLog(t)
		whole := newMachine()
		responses := whole.ApplyBatch(entries)

		half := rapid.IntRange(0, len(entries)-1).Draw(t, "until")
		stopped := newMachine()
		stopped.ApplyBatch(entries[:half])
		var late *Machine
		if rapid.Bool().Draw(t, "by a snapshot") {
			late = newMachine()
			if err := late.Restore(io.NopCloser(bytes.NewReader(stateBytes(t, stopped)))); err != nil {
				t.Fatal(err)
			}
		} else {
			late = NewMachine(throughFile(t, stopped.State()), stopped.clusterID)
		}
		for n, response := range late.ApplyBatch(entries[half:]) {
			for i, r := range repliesOf(response.([]any)) {
				want := repliesOf(responses[half+n].([]any))[i]
				if r.outcome.Index != want.outcome.Index || fmt.Sprint(r.err) != fmt.Sprint(want.err) {
					t.Fatalf("entry %d, write %d: %d, %v; and was %d, %v", half+n, i, r.outcome.Index, r.err,
						want.outcome.Index, want.err)
				}
				if diff := cmp.Diff(want.outcome.Results, r.outcome.Results); diff != "" {
					t.Fatalf("(-want +got):\n%s", diff)
				}
			}
		}
	})
}

func TestRestoreClearsIdempotencyRecords(t *testing.T) {
	m := newMachine()
	mustApply(t, m, entryOf(1, writeOf(registerOp("payments", "i1", "1"))))
	backup := backupOf(t, m)
	w := keyed("k1", createOp("orders", "i1"))
	mustApply(t, m, entryOf(2, w))
	apply(t, m, 3, stepsOf("restore-1", backup, 100)...)
	state := m.Catalog().State()
	if state.Service("orders") != nil {
		t.Fatal("the restore did nothing")
	}
	again := mustApply(t, m, entryOf(state.Index()+1, w))[0]
	if again.err != nil || again.outcome.Index != state.Index()+1 || m.Catalog().State().Service("orders") == nil {
		t.Errorf("got %+v; want the write applied again", again)
	}
}

func TestOldestIdempotencyRecordIsRemoved(t *testing.T) {
	m := remembering(t, manyKeys)
	mustApply(t, m, entryOf(1, keyed("new", createOp("orders", "1"))))
	kept := m.State().Idempotency().Len()
	if m.records[fmt.Sprintf("before-%024d", manyKeys-kept)] != nil ||
		m.records[fmt.Sprintf("before-%024d", manyKeys-kept+1)] == nil ||
		m.records["new"] == nil || len(m.records) != kept || kept < 55_000 || kept >= manyKeys {
		t.Errorf("%d keys are remembered of %d records; want the same, the newest 55,000 or some more",
			len(m.records), kept)
	}
}
