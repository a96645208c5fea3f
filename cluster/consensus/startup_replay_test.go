package consensus

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/testutil/clustertest"
	"github.com/musterhq/muster/store/raftlog"
)

// entriesOf returns a log from index 1 on. A digit is the term of a command, a b is a barrier in term 2, and a dash is
// a missing entry.
func entriesOf(terms string) (entries []*raft.Log) {
	for n, term := range terms {
		switch index := uint64(n + 1); term {
		case '-':
		case 'b':
			entries = append(entries, &raft.Log{Index: index, Term: 2, Type: raft.LogBarrier})
		default:
			entries = append(entries,
				&raft.Log{Index: index, Term: uint64(term - '0'), Data: fmt.Appendf(nil, "%d in %c", index, term)})
		}
	}
	return entries
}

// The newest snapshot ends with entry 6 in term 2. If it is from the leader, the process may have been killed at any
// step of its installation: it is written, then finished, then restored, then the replaced entries are deleted, and
// then a checkpoint follows.
func TestStartAppliesOnlyCommittedEntries(t *testing.T) {
	for name, test := range map[string]struct {
		checkpoint, log string
		unfinished      bool   // the snapshot
		want            string // the state before Raft starts, if it differs from the checkpoint
		wantRestore     bool
	}{
		"own snapshot":                 {checkpoint: "11", log: "11122222", want: "111222"},
		"log begins after checkpoint":  {checkpoint: "11", log: "--1222", want: "111222"},
		"snapshot ends with a barrier": {checkpoint: "11", log: "11122b", want: "11122"},
		"no checkpoint":                {log: "111222", wantRestore: true},
		"first entry is missing":       {checkpoint: "11", log: "---222", wantRestore: true},
		"gap after divergent entries":  {checkpoint: "11", log: "1111-22", wantRestore: true},

		"killed while it is written":         {checkpoint: "11", log: "1111111", unfinished: true},
		"killed with a short log":            {checkpoint: "11", log: "1111", wantRestore: true},
		"killed with a divergent log":        {checkpoint: "11", log: "111111", wantRestore: true},
		"killed with a longer divergent log": {checkpoint: "11", log: "1111111", wantRestore: true},
		"killed after the deletion":          {checkpoint: "11", log: "------1", wantRestore: true},
		"killed after the next entry":        {checkpoint: "11", log: "------2", wantRestore: true},
		"killed after the checkpoint":        {checkpoint: "111222", log: "1111111"},
	} {
		t.Run(name, func(t *testing.T) {
			machine, want := clustertest.NewMachine(), clustertest.NewMachine()
			machine.ApplyBatch(entriesOf(test.checkpoint))
			want.ApplyBatch(slices.Concat(entriesOf(test.checkpoint), entriesOf(test.want)))
			skipSnapshot, err := recoverState(storageWith(t, entriesOf(test.log), !test.unfinished), machine)
			if err != nil || skipSnapshot == test.wantRestore || !slices.Equal(machine.Entries(), want.Entries()) {
				t.Errorf("got the state %q and restore %t, %v; want %q and %t", machine.Entries(), !skipSnapshot, err,
					want.Entries(), test.wantRestore)
			}
		})
	}
}

// storageWith writes entries and a snapshot up to entry 6 in term 2, and opens the files again.
func storageWith(t *testing.T, entries []*raft.Log, finishSnapshot bool) Storage {
	t.Helper()
	must := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	log := slog.New(slog.DiscardHandler)
	config := raftlog.Config{
		DataDir: t.TempDir(), RaftID: "n1", New: true, OnFailure: must, Logger: log, RaftLogger: RaftLogger(log),
	}
	store, err := raftlog.Open(config)
	must(err)
	must(store.Log().StoreLogs(entries))
	sink, err := store.Snapshots().Create(raft.SnapshotVersionMax, 6, 2, raft.Configuration{}, 0, nil)
	must(err)
	if finishSnapshot {
		must(sink.Close())
	}
	must(store.Close())
	config.New = false
	store, err = raftlog.Open(config)
	must(err)
	t.Cleanup(func() { must(store.Close()) })
	return store
}
