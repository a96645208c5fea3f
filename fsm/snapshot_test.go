package fsm

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/codec"
)

// An older binary must not start on a state that it can not read.
func TestStateKeepsNewestCommandVersion(t *testing.T) {
	m := populated(t, 1, 5)
	restored := newMachine()
	if err := restored.Restore(io.NopCloser(bytes.NewReader(backupOf(t, m)))); err != nil {
		t.Fatal(err)
	}
	for name, machine := range map[string]*Machine{"applied": m, "restored": restored} {
		if got := machine.State().Commands; got != 1 {
			t.Errorf("%s: after entries of version 1 it is %d, want 1", name, got)
		}
	}

	const newer = CommandVersion + 1
	state := store.NewState()
	state.Commands = newer
	loaded := NewMachine(state, m.clusterID)
	mustApply(t, loaded, entryOf(101, writeOf(registerOp("later", "i0", "1"))))
	if got := loaded.State().Commands; got != newer {
		t.Errorf("after an entry of a lower version it is %d, want still %d", got, newer)
	}
}

func TestSnapshotWithNewerCommandsIsRefused(t *testing.T) {
	state := store.NewState()
	state.Commands = CommandVersion + 1
	m := newMachine()
	err := m.Restore(io.NopCloser(bytes.NewReader(backupOf(t, NewMachine(state, m.clusterID)))))
	if err == nil || !strings.Contains(err.Error(), "upgrade Muster") || m.Healthy() == nil {
		t.Errorf("got %v, want a failed machine that asks for a newer muster", err)
	}
}

// restream returns a stream of records with valid checksums and a valid trailer.
func restream(t testing.TB, payloads ...[]byte) []byte {
	t.Helper()
	var b bytes.Buffer
	w := codec.NewWriter(&b, maxRecordSize)
	sum := sha256.New()
	for _, payload := range payloads {
		sum.Write(payload)
		if err := w.Append(payload); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Append(sum.Sum([]byte{kindTrailer})); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// payloadsOf returns the records of a stream without the trailer.
func payloadsOf(t testing.TB, stream []byte) [][]byte {
	t.Helper()
	var payloads [][]byte
	r := codec.NewReader(bytes.NewReader(stream), maxRecordSize)
	for {
		payload, err := r.Next()
		if err != nil {
			t.Fatal(err)
		}
		if payload[0] == kindTrailer {
			return payloads
		}
		payloads = append(payloads, bytes.Clone(payload))
	}
}

func TestReadSnapshotRejectsInvalidRecords(t *testing.T) {
	good := payloadsOf(t, backupOf(t, populated(t, 1, 12)))
	header, instances, services := good[:1], good[1:13], good[13:]
	record := func(kind byte, key, value string) [][]byte {
		return [][]byte{appendRecord(nil, kind, []byte(key), []byte(value))}
	}
	headerWith := func(old, next string) [][]byte {
		return [][]byte{bytes.Replace(good[0], []byte(old), []byte(next), 1)}
	}
	service := func(name string) [][]byte { return record('S', name, "0123456789abcdef") }
	transition := payloadsOf(t, stateBytes(t, populated(t, 1, 1)))[3:]
	misplaced := record('I', "a\x00i", string(codec.AppendInstance(nil, &registry.Instance{Service: "b", ID: "i"})))
	join := slices.Concat[[][]byte]
	const wrongHash = "state hash in the header does not match"
	for name, c := range map[string]struct {
		payloads [][]byte
		words    string
	}{
		"nothing wrong":          {good, ""},
		"the header is missing":  {good[1:], "exactly one header"},
		"the header comes twice": {join(header, good), "exactly one header"},
		"a newer format":         {join(headerWith(`"format":1`, `"format":2`), good[1:]), "uses format 2"},
		"an instance is missing": {
			join(headerWith(`"instances":12`, `"instances":11`), good[2:]), wrongHash,
		},
		"and not counted": {join(header, good[2:]), "11 instances, expected 12"},
		"an instance comes twice": {
			join(good[:2], good[1:]), `i0" in table "instances" follows "service-00000\x00i0"`,
		},
		"instances in the wrong order":      {join(header, instances[10:], instances[:10], services), "out of order"},
		"services in the wrong order":       {join(header, instances, services[1:], services[:1]), "no service record"},
		"tables in the wrong order":         {join(header, transition, good[1:]), "out of order"},
		"a service comes twice":             {join(good, services[1:]), "out of order"},
		"a service is missing":              {good[:len(good)-1], "no service record"},
		"a service has no instance":         {join(good, service("z")), `"z" has no instance`},
		"one in the middle has none":        {join(header, instances, service("a"), services), `"a" has no instance`},
		"an instance among those of others": {join(header, misplaced, good[1:]), "wrong key"},
		"a chunk of no restore": {
			join(good, record('C', "staged/0000/", "chunk")), "does not belong to any restore",
		},
		"a chunk not in the hash":      {join(good, record('C', "staged/0000/r", "chunk")), wrongHash},
		"a restore not in the hash":    {join(good, record('C', "last", `{"id":"r"}`)), wrongHash},
		"half a transition":            {join(good, record('X', "1234567", "")), "sequence number"},
		"a transition not in the hash": {join(good, transition), wrongHash},
		"an unknown kind":              {join(good, record('?', "key", "")), "unknown record kind"},
		"a key that is cut off":        {join(good, [][]byte{{'X', 8}}), "has no key"},
		"an empty record":              {join(good, [][]byte{{}}), "empty record"},
	} {
		t.Run(name, func(t *testing.T) {
			_, _, err := readSnapshot(bytes.NewReader(restream(t, c.payloads...)), store.NewState().Loader())
			if (err == nil) != (c.words == "") || (err != nil && !strings.Contains(err.Error(), c.words)) {
				t.Errorf("read with error %v, want %q", err, c.words)
			}
		})
	}
}

func TestReadSnapshotRejectsRecordsAfterTrailer(t *testing.T) {
	whole := backupOf(t, populated(t, 1, 3))
	before := restream(t, payloadsOf(t, whole)...)
	empty := restream(t)
	trailer := whole[len(before)-len(empty):] // both trailers are as long
	if _, err := Inspect(bytes.NewReader(append(bytes.Clone(whole), trailer...))); err == nil ||
		!strings.Contains(err.Error(), "after the snapshot trailer") {
		t.Errorf("a second trailer: error %v; want one about records after the trailer", err)
	}
}

func FuzzReadSnapshot(f *testing.F) {
	f.Add([]byte{})
	f.Add(stateBytes(f, inTheMiddleOfARestore(f)))
	f.Add(backupOf(f, populated(f, 1, 3)))
	f.Fuzz(func(t *testing.T, b []byte) { readAgain(t, b) })
}

// FuzzSnapshotRecord replaces one record and fixes the checksums.
// Otherwise most inputs would fail at the first checksum.
func FuzzSnapshotRecord(f *testing.F) {
	good := payloadsOf(f, stateBytes(f, inTheMiddleOfARestore(f)))
	for at, payload := range good {
		f.Add(at, payload)
	}
	f.Fuzz(func(t *testing.T, at int, payload []byte) {
		if at < 0 || at >= len(good) || len(payload) > maxRecordSize {
			return
		}
		payloads := slices.Clone(good)
		payloads[at] = payload
		readAgain(t, restream(t, payloads...))
	})
}

// readAgain reads a stream. If the stream is valid, readAgain writes the state and reads it again. The bytes may
// differ, because the first stream may contain unknown fields.
func readAgain(t *testing.T, b []byte) {
	t.Helper()
	_, inspected := Inspect(bytes.NewReader(b))
	p, _, err := readSnapshot(bytes.NewReader(b), store.NewState().Loader())
	if (err == nil) != (inspected == nil) {
		t.Fatalf("read with error %v, inspected with error %v; want both or neither to fail", err, inspected)
	}
	if err != nil {
		return
	}
	m := newMachine()
	m.setState(&p)
	again, _, err := readSnapshot(bytes.NewReader(stateBytes(t, m)), store.NewState().Loader())
	if err != nil || again.Hash() != p.Hash() || again.Registry.Len() != p.Registry.Len() {
		t.Fatalf(
			"read again with error %v: %d instances and hash %s, then %d and %s",
			err,
			p.Registry.Len(),
			p.Hash(),
			again.Registry.Len(),
			again.Hash(),
		)
	}
}

func TestSnapshotKeepsTheTimeOfADeregistration(t *testing.T) {
	m := populated(t, 1, 2)
	mustApply(t, m, entryOf(7, writeOf(operation.Deregister{Service: "service-00000", ID: "i0"})))
	state, _, err := readSnapshot(bytes.NewReader(backupOf(t, m)), store.NewState().Loader())
	if err != nil {
		t.Fatal(err)
	}
	if got := state.Registry.Service("service-00000").ChangedAt(); got.Time().Unix() != 7 {
		t.Errorf("the service changed at %s, want second 7", got)
	}
}

func TestSnapshotRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		entries := drawLog(t)
		one := newMachine()
		one.ApplyBatch(entries)
		written := stateBytes(t, one)

		other := newMachine()
		other.ApplyBatch(drawLog(t)) // whatever it held before
		if err := other.Restore(io.NopCloser(bytes.NewReader(written))); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(stateBytes(t, other), written) {
			t.Fatal("the restored state differs")
		}
	})
}

func TestSnapshotDoesNotContainLaterWrites(t *testing.T) {
	m := newMachine()
	mustApply(t, m, entryOf(1, writeOf(registerOp("orders", "i1", "1"))))
	before := stateBytes(t, m)
	taken, err := m.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	mustApply(t, m, entryOf(2, writeOf(operation.Deregister{Service: "orders", ID: "i1"})))
	sink := &memorySink{}
	if err := taken.Persist(sink); err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(sink.Bytes(), before) || !sink.closed {
		t.Error("the snapshot is not the state at which it was taken")
	}
}

func TestNoSnapshotDuringReplay(t *testing.T) {
	m := newMachine()
	first, second := entryOf(1, writeOf(registerOp("orders", "i1", "1"))),
		entryOf(2, writeOf(registerOp("orders", "i2", "1")))
	mustApply(t, m, first)
	mustApply(t, m, second)

	restarted := NewMachine(m.State(), m.clusterID)
	restarted.Apply(first)
	if _, err := restarted.Snapshot(); !errors.Is(err, errReplaying) {
		t.Errorf("a snapshot in the middle of the replay: error %v; want errReplaying", err)
	}
	restarted.Apply(second)
	if _, err := restarted.Snapshot(); err != nil {
		t.Errorf("no snapshot after the replay: %v", err)
	}
}

func TestCorruptedSnapshotStopsTheMachine(t *testing.T) {
	whole := stateBytes(t, inTheMiddleOfARestore(t))
	for at := range whole {
		flipped := bytes.Clone(whole)
		flipped[at] ^= 1 << (at % 8)
		requireRefused(t, flipped)
		requireRefused(t, whole[:at])
	}
	requireRefused(t, append(bytes.Clone(whole), whole...))
	requireRefused(t, append(bytes.Clone(whole), 0))
}

// inTheMiddleOfARestore returns a machine whose snapshot has all kinds of records.
func inTheMiddleOfARestore(t testing.TB) *Machine {
	t.Helper()
	m := newMachine()
	backup := backupOf(t, populated(t, 1, 2))
	apply(t, m, 1, stepsOf("first", backup, 300)...)
	apply(t, m, 40, stepsOf("second", backup, 100)[:3]...)
	mustApply(t, m, entryOf(50, writeOf(registerOp("orders", "i1", "1"))))
	return m
}

func requireRefused(t *testing.T, corrupted []byte) {
	t.Helper()
	m := newMachine()
	if err := m.Restore(io.NopCloser(bytes.NewReader(corrupted))); err == nil {
		t.Fatal("a corrupted snapshot was restored")
	}
	select {
	case <-m.Failed():
	default:
		t.Fatal("the node was not stopped, and Raft would go on as if the snapshot were restored")
	}
}
