package fsm

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
)

// newMachine returns a machine with an empty state.
func newMachine() *Machine {
	return NewMachine(store.NewState(), func() string { return "test-cluster" })
}

// writeOf returns a write without an idempotency key.
func writeOf(ops ...operation.Operation) Write { return Write{Operations: ops} }

// entryOf returns a log entry with commands.
func entryOf[C Command](index uint64, commands ...C) *raft.Log {
	encoded := make([][]byte, len(commands))
	version := 1
	for i, c := range commands {
		encoded[i] = c.Encode()
		version = max(version, c.MinVersion())
	}
	return &raft.Log{
		Index: index,
		Term:  1 + index/50,
		Type:  raft.LogCommand,
		Data:  encodeEntry(version, time.Unix(int64(index), 0), "leader", encoded),
	}
}

// registerOp registers an instance. Each version is another document.
func registerOp(service, id, version string) operation.Register {
	i := registry.Instance{
		Service:  service,
		ID:       id,
		Address:  "10.0.0.1",
		Port:     8080,
		Metadata: map[string]string{"version": version, "a": "b"},
	}
	return operation.Register{Instance: i.Normalize()}
}

// The IDs of copies from two other sites.
const (
	copyFromWest = "cluster:west:x-0123abcd"
	copyFromEast = "cluster:east:x-0123abcd"
)

// The instances of the logs that are drawn.
var (
	drawnServices = []string{"orders", "payments", "search"}
	drawnIDs      = []string{"i1", "i2", "i3", "i4", copyFromWest, copyFromEast}
)

func drawName(t *rapid.T) (service, id string) {
	return rapid.SampledFrom(drawnServices).Draw(t, "service"), rapid.SampledFrom(drawnIDs).Draw(t, "id")
}

func drawVersion(t *rapid.T) string { return rapid.SampledFrom([]string{"1", "2"}).Draw(t, "version") }

func drawExit(t *rapid.T) registry.Exit {
	return rapid.SampledFrom([]registry.Exit{{Status: 1}, {Status: 1}, {Signal: "SIGKILL"}, {}}).Draw(t, "exit")
}

// drawCrashLoop draws the commands of a process that exits a few times, mostly in the same way.
func drawCrashLoop(t *rapid.T) (commands []Command) {
	service, id := drawName(t)
	start := history.FailedStart{Service: service, ID: id, Address: "10.0.0.1"}
	for n := range rapid.IntRange(1, 4).Draw(t, "runs") {
		if n == 0 || rapid.IntRange(0, 5).Draw(t, "differs") == 5 {
			start.Version = drawVersion(t)
			start.Exit = drawExit(t)
		}
		register := registerOp(service, id, start.Version)
		switch rapid.IntRange(0, 2).Draw(t, "progress") {
		case 0:
			key := rapid.SampledFrom([]string{"", "", "", "k1"}).Draw(t, "key")
			commands = append(commands, RecordFailedStart{Key: key, Start: start})
			continue
		case 1: // It never becomes healthy.
			register.Instance.Checks = []registry.Check{{Type: registry.CheckTCP}}
			register.Instance = register.Instance.Normalize()
		}
		exit := operation.Deregister{Service: service, ID: id, Exit: new(start.Exit)}
		commands = append(commands, writeOf(register), writeOf(exit))
	}
	return commands
}

func drawNodeStart(t *rapid.T) Command {
	return RecordNodeStart{Start: history.NodeStart{
		Node: rapid.SampledFrom([]string{"n1", "n2"}).Draw(t, "node"),
		At:   rapid.Int64Range(1, 2).Draw(t, "at"),
	}}
}

// drawOperation draws an operation on one of a few instances.
func drawOperation(t *rapid.T) operation.Operation {
	service, id := drawName(t)
	process := rapid.SampledFrom([]string{"", "", "p1", "p2"}).Draw(t, "process")
	switch rapid.IntRange(0, 5).Draw(t, "operation") {
	case 0:
		op := operation.Deregister{Service: service, ID: id, RegistrationID: process}
		if rapid.Bool().Draw(t, "exited") {
			op.Exit = new(drawExit(t))
		}
		return op
	case 1:
		status := rapid.SampledFrom([]registry.Status{registry.Healthy, registry.Unhealthy, registry.Unknown}).
			Draw(t, "status")
		output := rapid.SampledFrom([]string{"", "fine", "not so fine"}).Draw(t, "output")
		return operation.ReportHealth{Service: service, ID: id, Report: registry.Report{Status: status, Output: output}}
	case 2:
		return operation.SetMaintenance{
			Service:     service,
			ID:          id,
			Maintenance: registry.Maintenance{Enabled: rapid.Bool().Draw(t, "enabled")},
		}
	default:
		op := registerOp(service, id, drawVersion(t))
		op.Instance.RegistrationID = process
		return op
	}
}

// drawLog draws a log. Some writes have several operations or an idempotency key. Some indexes are missing, because
// Raft has entries of its own.
func drawLog(t *rapid.T) []*raft.Log {
	var entries []*raft.Log
	index := uint64(0)
	for range rapid.IntRange(1, 40).Draw(t, "entries") {
		var alone []Command // Each gets an entry of its own.
		switch rapid.IntRange(0, 9).Draw(t, "before the writes") {
		case 8:
			alone = drawCrashLoop(t)
		case 9:
			alone = []Command{drawNodeStart(t)}
		}
		for _, c := range alone {
			index++
			entries = append(entries, entryOf(index, c))
		}

		index += uint64(rapid.IntRange(1, 3).Draw(t, "step"))
		var writes []Write
		for range rapid.IntRange(1, 4).Draw(t, "writes") {
			w := Write{Key: rapid.SampledFrom([]string{"", "", "k1", "k2", "k3"}).Draw(t, "key")}
			if rapid.IntRange(0, 4).Draw(t, "fenced") == 0 {
				w.Term = 1
			}
			for range rapid.IntRange(1, 3).Draw(t, "operations") {
				w.Operations = append(w.Operations, drawOperation(t))
			}
			writes = append(writes, w)
		}
		entries = append(entries, entryOf(index, writes...))
	}
	return entries
}

// applyInBatches applies entries in batches of random sizes, as Raft does.
func applyInBatches(t *rapid.T, m *Machine, entries []*raft.Log) {
	for len(entries) > 0 {
		n := rapid.IntRange(1, len(entries)).Draw(t, "batch")
		m.ApplyBatch(entries[:n])
		entries = entries[n:]
	}
}

// reply is the result of one command.
type reply struct {
	outcome Result
	err     error
}

func mustApply(t testing.TB, m *Machine, entry *raft.Log) []reply {
	t.Helper()
	response, ok := m.Apply(entry).([]any)
	if !ok {
		t.Fatalf("entry %d was not applied", entry.Index)
	}
	return repliesOf(response)
}

// repliesOf converts the response of the machine to an entry.
func repliesOf(response []any) []reply {
	replies := make([]reply, len(response))
	for i, result := range response {
		replies[i].outcome, _ = result.(Result)
		if err, ok := result.(error); ok {
			replies[i] = reply{outcome: Result{Index: fault.IndexOf(err)}, err: err}
		}
	}
	return replies
}

// memorySink is a [raft.SnapshotSink] in memory.
type memorySink struct {
	bytes.Buffer
	closed bool
}

func (s *memorySink) ID() string    { return "memory" }
func (s *memorySink) Cancel() error { return nil }
func (s *memorySink) Close() error  { s.closed = true; return nil }

// encodeVersion returns an entry with another command version.
func encodeVersion(version byte, entry []byte) []byte {
	payload, err := codec.VerifyChecksum(entry)
	if err != nil {
		panic(err)
	}
	payload = bytes.Clone(payload)
	payload[0] = version
	return codec.AppendChecksummed(nil, payload)
}

// tempDir returns a directory that exists until the end of one check of a property.
func tempDir(t *rapid.T) string {
	dir, err := os.MkdirTemp("", "fsm")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// stepEntry returns a log entry with a step of a restore.
func stepEntry(index uint64, s restoreStep) *raft.Log {
	return &raft.Log{
		Index: index,
		Term:  1 + index/50,
		Type:  raft.LogCommand,
		Data:  encodeEntry(1, time.Unix(int64(index), 0), "leader", [][]byte{s.Encode()}),
	}
}

// stepsOf returns the steps that restore a snapshot, with chunks of a size.
func stepsOf(restore string, snapshot []byte, size int) []restoreStep {
	sum := sha256.Sum256(snapshot)
	var steps []restoreStep
	for rest := snapshot; len(rest) > 0; {
		n := min(size, len(rest))
		steps = append(steps, restoreStep{id: restore, kind: stepChunk, number: uint64(len(steps)), data: rest[:n]})
		rest = rest[n:]
	}
	return append(steps, restoreStep{id: restore, kind: stepCommit, data: sum[:]})
}

// backupOf returns the backup of a machine.
func backupOf(t interface{ Fatal(...any) }, m *Machine) []byte {
	var b bytes.Buffer
	backup, err := m.Backup()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := backup.WriteTo(&b); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

// populated returns a machine with n instances, ten per service. Each was registered with an entry of its own.
func populated(t testing.TB, from uint64, n int) *Machine {
	t.Helper()
	m := newMachine()
	var entries []*raft.Log
	for k := range n {
		entries = append(
			entries,
			entryOf(from+uint64(k),
				writeOf(registerOp(fmt.Sprintf("service-%05d", k/10), fmt.Sprintf("i%d", k%10), "1"))),
		)
	}
	m.ApplyBatch(entries)
	return m
}

// apply applies steps with consecutive indexes, and returns the last reply.
func apply(t testing.TB, m *Machine, from uint64, steps ...restoreStep) (last reply) {
	t.Helper()
	for n, s := range steps {
		last = mustApply(t, m, stepEntry(from+uint64(n), s))[0]
	}
	return last
}

// drawRestores draws a log of writes and restores.
// Some restores are incomplete or corrupted, or have repeated or misplaced steps.
func drawRestores(t *rapid.T) []*raft.Log {
	source := newMachine()
	source.ApplyBatch(drawLog(t))
	snapshot := backupOf(t, source)

	var log []*raft.Log
	index := uint64(0)
	next := func() uint64 {
		index += uint64(rapid.IntRange(1, 3).Draw(t, "gap"))
		return index
	}
	writeSome := func() {
		for range rapid.IntRange(0, 3).Draw(t, "writes between") {
			log = append(log, entryOf(next(), writeOf(drawOperation(t))))
		}
	}
	for n := range rapid.IntRange(1, 3).Draw(t, "restores") {
		bytesToSend := bytes.Clone(snapshot)
		steps := stepsOf(fmt.Sprintf("restore-%d", n), bytesToSend, rapid.IntRange(40, 400).Draw(t, "chunk"))
		if rapid.IntRange(0, 4).Draw(t, "corrupt") == 0 {
			bytesToSend[rapid.IntRange(0, len(bytesToSend)-1).Draw(t, "byte")] ^= 1
		}
		if rapid.IntRange(0, 4).Draw(t, "break off") == 0 {
			steps = steps[:rapid.IntRange(1, len(steps)).Draw(t, "steps")]
		}
		for _, s := range steps {
			writeSome()
			log = append(log, stepEntry(next(), s))
			switch rapid.IntRange(0, 30).Draw(t, "trouble") {
			case 0: // its response was lost
				log = append(log, stepEntry(next(), s))
			case 1:
				s.number++
				log = append(log, stepEntry(next(), s))
			case 2:
				log = append(
					log,
					stepEntry(
						next(),
						restoreStep{
							id: "another",
							kind: rapid.SampledFrom([]stepKind{stepChunk, stepCommit, stepAbort, stepSettle}).
								Draw(t, "kind"),
							number: s.number,
							data:   s.data,
						},
					),
				)
			case 3:
				log = append(log, stepEntry(next(), restoreStep{id: s.id, kind: stepAbort}))
			}
		}
		writeSome()
	}
	return log
}

// wantConsistent fails the test if the hash or the history index of a machine does not match its state.
func wantConsistent(t interface {
	Helper()
	Fatalf(string, ...any)
}, m *Machine) {
	t.Helper()
	p := m.current.Load()
	var stream bytes.Buffer
	err := WriteSnapshot(&stream, *p)
	if err == nil {
		_, _, err = readSnapshot(&stream, p.Loader()) // computes the hash again
	}
	if hash, _ := m.HashAt(p.Index); err != nil || hash != p.Hash() {
		t.Fatalf("the hash after the last entry is %s, want %s and a readable snapshot: %v", hash, p.Hash(), err)
	}
	var fresh history.Index
	fresh.Reset(p.History())
	ignored := func(p cmp.Path) bool {
		return slices.Contains([]string{".counts", ".mu", ".oldest"}, p.Last().String())
	}
	all := cmp.Exporter(func(reflect.Type) bool { return true })
	if diff := cmp.Diff(&fresh, &m.history, all, cmp.FilterPath(ignored, cmp.Ignore())); diff != "" {
		t.Fatalf("the history index (-want +got):\n%s", diff)
	}
}

// instancesOf returns all instances of a machine, without their indexes and registration IDs.
func instancesOf(m *Machine) []registry.Instance {
	var all []registry.Instance
	for service := range m.Catalog().State().Services() {
		for i := range service.Instances() {
			plain := *i.Clone()
			plain.CreateIndex, plain.ModifyIndex, plain.Incarnation = 0, 0, 0
			plain.RegistrationID, plain.Superseded = "", nil
			all = append(all, plain)
		}
	}
	return all
}

func decodeEntry(data []byte) (*logEntry, error) {
	return commandDecoders().entry(&raft.Log{Data: data})
}

func encodeEntry(version int, proposedAt time.Time, leader string, commands [][]byte) []byte {
	e := logEntry{version: version, proposedAt: proposedAt.UnixNano(), leader: leader}
	return e.encode(commands)
}
