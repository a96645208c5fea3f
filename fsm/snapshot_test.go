package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/internal/operation"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
)

func TestInspect(t *testing.T) {
	m := populated(t, 7, 25)
	b := backupOf(t, m)
	backup, err := m.Backup()
	if err != nil {
		t.Fatal(err)
	}
	got, err := Inspect(bytes.NewReader(b))
	if err != nil {
		t.Fatal(err)
	}
	want := Summary{
		Format: 1, ClusterID: "test-cluster", Index: 31, Term: 1, StateHash: backup.state.Hash.String(), Instances: 25,
		Services: []ServiceSummary{{"service-00000", 16, 10}, {"service-00001", 26, 10}, {"service-00002", 31, 5}},
		Bytes:    int64(len(b)), SHA256: sha256.Sum256(b),
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("summary (-want +got):\n%s", diff)
	}
}

// An older program must not start on a state that it can not read.
func TestStateKeepsNewestCommandVersion(t *testing.T) {
	const newer = CommandVersion + 1
	if got := populated(t, 1, 5).State().Commands; got != 1 {
		t.Errorf("after entries of version 1 it is %d", got)
	}
	m := NewMachine(store.State{Registry: catalog.NewState(), Commands: newer}, newMachine().clusterID)
	mustApply(t, m, entryOf(101, writeOf(registerOp("later", "i0", "1"))))
	restored := newMachine()
	if err := restored.Restore(io.NopCloser(bytes.NewReader(backupOf(t, m)))); err != nil {
		t.Fatal(err)
	}
	for name, machine := range map[string]*Machine{"applied": m, "restored": restored, "loaded": NewMachine(m.State(), m.clusterID)} {
		if got := machine.State().Commands; got != newer {
			t.Errorf("%s: it is %d, want %d", name, got, newer)
		}
	}
}

func TestBackupIsDeterministic(t *testing.T) {
	m := populated(t, 1, 25)
	backup, err := m.Backup()
	if err != nil {
		t.Fatal(err)
	}
	one := backupOf(t, m)
	mustApply(t, m, entryOf(100, writeOf(registerOp("later", "i0", "1"))))
	var other bytes.Buffer
	n, err := backup.WriteTo(&other)
	if err != nil || n != int64(other.Len()) || !bytes.Equal(one, other.Bytes()) {
		t.Errorf("the second time: %d bytes counted, %d written, error %v", n, other.Len(), err)
	}
}

// restream returns a stream of records with valid checksums and a valid trailer.
func restream(t testing.TB, instances int, payloads ...[]byte) []byte {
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
	trailer, err := json.Marshal(snapshotTrailer{instances, sum.Sum(nil)})
	if err != nil {
		t.Fatal(err)
	}
	if err := w.Append(append([]byte{kindTrailer}, trailer...)); err != nil {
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
	header, first, last := good[0], good[1:12], good[12:] // header; service, ten instances; service, two instances
	transition := codec.AppendTransition(
		[]byte("X12345678"),
		&codec.Transition{Service: "a", ID: "b", Cause: &codec.Cause{Rule: operation.RuleRegistered}},
	)
	join := func(parts ...[][]byte) [][]byte {
		var all [][]byte
		for _, part := range parts {
			all = append(all, part...)
		}
		return all
	}
	for name, c := range map[string]struct {
		payloads  [][]byte
		instances int
		words     string
	}{
		"nothing wrong":                     {good, 12, ""},
		"the header is missing":             {good[1:], 12, "exactly one header"},
		"the header comes twice":            {join(good[:1], good), 12, "exactly one header"},
		"a newer format":                    {join([][]byte{bytes.Replace(header, []byte(`"format":1`), []byte(`"format":2`), 1)}, good[1:]), 12, "has format 2"},
		"an instance is missing":            {good[:len(good)-1], 11, "the state hash in the header does not match"},
		"and not counted":                   {good[:len(good)-1], 12, "11 instances instead of 12"},
		"an instance comes twice":           {join(good, good[len(good)-1:]), 13, `instance "i1" of service "service-00001" comes after "i1"`},
		"services in the wrong order":       {join(good[:1], last, first), 12, "comes after"},
		"a service comes twice":             {join(good, last), 14, "comes after"},
		"a service has no instance":         {join(good, [][]byte{[]byte(`S{"name":"z","index":1}`)}), 12, `"z" has no instance`},
		"one in the middle has none":        {join(good[:1], [][]byte{[]byte(`S{"name":"a","index":1}`)}, good[1:]), 12, `"a" has no instance`},
		"an instance among those of others": {join(good[:2], good[13:]), 2, "among those of"},
		"a chunk of no restore":             {join(good, [][]byte{[]byte("Cchunk")}), 12, "belongs to no restore"},
		"a chunk not in the hash":           {join(good, [][]byte{[]byte("Rr"), []byte("Cchunk")}), 12, "the state hash in the header does not match"},
		"a restore not in the hash":         {join(good, [][]byte{[]byte(`F{"id":"r"}`)}), 12, "the state hash in the header does not match"},
		"half a transition":                 {join(good, [][]byte{[]byte("X1234567")}), 12, "has no number"},
		"a transition not in the hash":      {join(good, [][]byte{transition}), 12, "the state hash in the header does not match"},
		"events not in the hash":            {join(good, [][]byte{[]byte(`E{"recorded":1}`)}), 12, "the state hash in the header does not match"},
		"an unknown kind":                   {join(good, [][]byte{[]byte("?")}), 12, "unknown kind"},
		"an empty record":                   {join(good, [][]byte{{}}), 12, "a record is empty"},
	} {
		t.Run(name, func(t *testing.T) {
			_, err := readSnapshot(bytes.NewReader(restream(t, c.instances, c.payloads...)))
			if (err == nil) != (c.words == "") || err != nil && !strings.Contains(err.Error(), c.words) {
				t.Errorf("read with error %v, want %q", err, c.words)
			}
		})
	}
}

func TestReadSnapshotRejectsRecordsAfterTrailer(t *testing.T) {
	whole := backupOf(t, populated(t, 1, 3))
	before := restream(t, 0, payloadsOf(t, whole)...)
	empty := restream(t, 0)
	trailer := whole[len(before)-len(empty):] // both trailers are as long
	if _, err := Inspect(bytes.NewReader(append(bytes.Clone(whole), trailer...))); err == nil ||
		!strings.Contains(err.Error(), "after the trailer") {
		t.Errorf("a second trailer: error %v", err)
	}
}

func FuzzReadSnapshot(f *testing.F) {
	f.Add([]byte{})
	f.Add(stateBytes(f, inTheMiddleOfARestore(f)))
	f.Add(backupOf(f, populated(f, 1, 3)))
	f.Fuzz(func(t *testing.T, b []byte) { readAgain(t, b) })
}

// FuzzSnapshotRecord replaces one record and fixes the checksums. Otherwise most inputs would fail at the first checksum.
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
		readAgain(t, restream(t, 3, payloads...))
	})
}

// readAgain reads a stream. If the stream is valid, readAgain writes the state and reads it again. The bytes may differ,
// because the first stream may contain unknown fields.
func readAgain(t *testing.T, b []byte) {
	t.Helper()
	_, inspected := Inspect(bytes.NewReader(b))
	p, err := readSnapshot(bytes.NewReader(b))
	if (err == nil) != (inspected == nil) {
		t.Fatalf("read with error %v, inspected with error %v", err, inspected)
	}
	if err != nil {
		return
	}
	m := newMachine()
	m.setState(&p)
	again, err := readSnapshot(bytes.NewReader(stateBytes(t, m)))
	if err != nil || again.Hash != p.Hash || again.Registry.Len() != p.Registry.Len() {
		t.Fatalf(
			"read again with error %v: %d instances and hash %s, then %d and %s",
			err,
			p.Registry.Len(),
			p.Hash,
			again.Registry.Len(),
			again.Hash,
		)
	}
}

func TestInspectReturnsErrorsOfSource(t *testing.T) {
	broken := errors.New("the disk is out")
	b := backupOf(t, populated(t, 1, 3))
	for _, cut := range []int{0, 5, len(b) - 5, len(b)} {
		if _, err := Inspect(io.MultiReader(bytes.NewReader(b[:cut]), iotest.ErrReader(broken))); !errors.Is(err, broken) {
			t.Errorf("after %d bytes: error %v", cut, err)
		}
	}
}

func TestSnapshotKeepsTheTimeOfADeregistration(t *testing.T) {
	m := populated(t, 1, 2)
	mustApply(t, m, entryOf(7, writeOf(operation.Deregister{Service: "service-00000", ID: "i0"})))
	state, err := readSnapshot(bytes.NewReader(backupOf(t, m)))
	if err != nil {
		t.Fatal(err)
	}
	if got := state.Registry.Service("service-00000").ChangedAt(); got.Time().Unix() != 7 {
		t.Errorf("the service changed at %s, want second 7", got)
	}
}
