package checkpoint

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
	"weak"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/boltfile"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
	"github.com/musterhq/muster/store/table"
)

func newPath(t testing.TB) string { return filepath.Join(t.TempDir(), "checkpoint.db") }

// open opens and loads a checkpoint, and closes it at the end of the test.
func open(t testing.TB, path string) (*File, store.State) {
	t.Helper()
	c, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c, mustLoad(t, c)
}

func mustLoad(t testing.TB, c *File) store.State {
	t.Helper()
	s, err := c.Load()
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func save(t testing.TB, c *File, s store.State) {
	t.Helper()
	if err := c.Save(s); err != nil {
		t.Fatal(err)
	}
}

// readFile opens, loads and closes a checkpoint.
func readFile(path string) (store.State, error) {
	c, err := Open(path)
	if err != nil {
		return store.State{}, err
	}
	s, err := c.Load()
	return s, errors.Join(err, c.Close())
}

// requireError checks that an error is one line with the given strings.
func requireError(t testing.TB, err, want error, texts ...string) {
	t.Helper()
	if err == nil || (want != nil && !errors.Is(err, want)) || strings.Contains(err.Error(), "\n") {
		t.Fatalf("got error %v, want one line with %v", err, want)
	}
	for _, text := range texts {
		if !strings.Contains(err.Error(), text) {
			t.Errorf("%q lacks %q", err, text)
		}
	}
}

func TestOpenCreatesFile(t *testing.T) {
	path := newPath(t)
	c, s := open(t, path)
	info, err := os.Stat(path)
	if err != nil || info.Mode().Perm() != 0o600 || !c.Created() {
		t.Errorf("mode %v, %v, created %v; want a new file with mode 0600", info.Mode(), err, c.Created())
	}
	requireState(t, s, store.NewState())

	path = newPath(t)
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	_, s = open(t, path)
	requireState(t, s, store.NewState())
}

func TestOpenFails(t *testing.T) {
	dir := t.TempDir()
	file, text := filepath.Join(dir, "file"), filepath.Join(dir, "text")
	err := errors.Join(os.WriteFile(file, nil, 0o600),
		os.WriteFile(text, bytes.Repeat([]byte("text\n"), 10_000), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	used := newPath(t)
	open(t, used)
	for _, test := range []struct {
		path, want string
		err        error
	}{
		{filepath.Join(dir, "missing", "checkpoint.db"), "no such file or directory", os.ErrNotExist},
		{filepath.Join(file, "checkpoint.db"), "not a directory", nil},
		{dir, "is a directory", nil},
		{text, "meta page at byte 0 is corrupted", ErrCorrupt},
		{used, "in use by another process", boltfile.ErrInUse},
	} {
		_, err := Open(test.path)
		requireError(t, err, test.err, test.path, test.want)
	}
}

func TestSaveRejectsMisuse(t *testing.T) {
	path := newPath(t)
	c, err := Open(path)
	if err != nil {
		t.Fatal(err)
	}
	s := newState(7)
	requireError(t, c.Save(s), nil, path, "has not been loaded")
	mustLoad(t, c)
	s.Index++
	requireError(t, c.Save(s), nil, path, "state index 8 does not match registry index 7")
	if err := errors.Join(c.Close(), c.Close()); err != nil {
		t.Error(err)
	}
}

func TestLoadReturnsWhatWasSaved(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		path := newPath(t)
		random := rand.New(rand.NewPCG(rapid.Uint64().Draw(r, "seed"), 0))
		want := store.NewState()
		for range rapid.IntRange(1, 3).Draw(r, "starts") {
			c, err := Open(path)
			if err != nil {
				r.Fatal(err)
			}
			got := mustLoad(t, c)
			requireState(t, got, want)
			want = got // whose registry is used for the differences
			for range rapid.IntRange(0, 4).Draw(r, "saves") {
				for range rapid.IntRange(1, 3).Draw(r, "states between saves") {
					want = changeState(want, random, rapid.IntRange(0, 150).Draw(r, "changes"))
				}
				save(t, c, want)
			}
			requireState(t, mustLoad(t, c), want)
			if err := c.Close(); err != nil {
				r.Fatal(err)
			}
		}
	})
}

func changeRestore(t *rapid.T, s store.RestoreStaging) store.RestoreStaging {
	switch rapid.IntRange(0, 9).Draw(t, "restore step") {
	case 0:
		return s.Discard()
	case 1:
		return s.Finish(store.RestoreResult{ID: s.ID(), Index: rapid.Uint64().Draw(t, "index")})
	case 2:
		return s.Add(rapid.StringMatching("[a-c]").Draw(t, "restore"), []byte("first"))
	default:
		return s.Add(max(s.ID(), "a"), rapid.SliceOfN(rapid.Byte(), 1, 40).Draw(t, "chunk"))
	}
}

func requireParts(t interface{ Fatalf(string, ...any) }, got, want store.State) {
	history := func(h history.History) (lines []string) {
		for number, r := range h.Since(0) {
			t := r.(*history.Transition)
			lines = append(lines, fmt.Sprintf("%d %+v %s %+v", number, t.Header, t.ID, *t.Cause))
		}
		return lines
	}
	parts := func(s store.State) []any {
		return []any{
			s.Hash(), s.Restore(), recordKeys(s.Idempotency()), s.Idempotency().Next(),
			history(s.History()), s.History().Next(),
		}
	}
	if diff := cmp.Diff(parts(want), parts(got), cmp.AllowUnexported(store.RestoreStaging{})); diff != "" {
		t.Fatalf("state (-want +got):\n%s", diff)
	}
}

func TestLoadReturnsAllParts(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		path := newPath(t)
		want := store.NewState()
		for range rapid.IntRange(1, 3).Draw(r, "starts") {
			c, err := Open(path)
			if err != nil {
				r.Fatal(err)
			}
			got := mustLoad(t, c)
			requireParts(r, got, want)
			want = got // whose chunks have other addresses than those that were saved
			for range rapid.IntRange(0, 4).Draw(r, "saves") {
				restore, idempotency, transitions := want.Restore(), want.Idempotency(), want.History()
				for range rapid.IntRange(0, 4).Draw(r, "restore steps") {
					restore = changeRestore(r, restore)
				}
				if rapid.IntRange(0, 5).Draw(r, "clear") == 0 {
					idempotency, transitions = store.IdempotencyRecords{}, history.History{}
				}
				idempotency = addRecords(idempotency, rapid.IntRange(0, 600).Draw(r, "writes"))
				want = with(want, restore, idempotency, changeHistory(r, transitions))
				if c.header != nil && rapid.IntRange(0, 5).Draw(r, "failed save") == 0 {
					c.header = []byte("of a save that failed")
				}
				save(t, c, want)
			}
			if err := c.Close(); err != nil {
				r.Fatal(err)
			}
		}
		got, err := readFile(path)
		if err != nil {
			r.Fatal(err)
		}
		requireParts(r, got, want)
	})
}

// A Raft snapshot replaces the state with one that shares no memory, but may have the same numbers and IDs.
func TestSaveUnrelatedState(t *testing.T) {
	other := recordsFrom(10).Add(newRecord("another"))
	staging := store.RestoreStaging{}.Add("a", []byte("one")).Add("a", []byte("two"))
	for name, next := range map[string]struct {
		idempotency store.IdempotencyRecords
		restore     store.RestoreStaging
	}{
		"same length": {addRecords(other, 19), store.RestoreStaging{}.Add("a", []byte("uno")).Add("a", []byte("due"))},
		"longer":      {addRecords(other, 30), staging.Add("a", []byte("three"))},
		"shorter":     {addRecords(other, 5), store.RestoreStaging{}.Add("a", []byte("uno"))},
		"older": {
			addRecords(recordsFrom(5), 25), store.RestoreStaging{}.Finish(store.RestoreResult{ID: "z", Index: 9}),
		},
		"empty": {},
	} {
		t.Run(name, func(t *testing.T) {
			c, s := open(t, newPath(t))
			s = with(s, staging, addRecords(recordsFrom(10), 20), history.History{})
			save(t, c, s)
			s = with(s, next.restore, next.idempotency, history.History{})
			save(t, c, s)
			requireParts(t, mustLoad(t, c), s)
		})
	}
}

func TestLoadedStateHasNoHistoryOfChanges(t *testing.T) {
	c, s := open(t, newPath(t))
	if floor := s.Registry.ChangeLogFloor(); floor != 0 {
		t.Errorf("the history of an empty state begins at %d; want 0", floor)
	}
	save(t, c, newState(20))
	if s := mustLoad(t, c); s.Index != 20 || s.Registry.ChangeLogFloor() != 20 {
		t.Errorf("the history of a state at %d begins at %d; want 20 for both", s.Index, s.Registry.ChangeLogFloor())
	}
}

// After a deployment, the previous versions of all instances would need as much memory as the current ones.
func TestCheckpointKeepsNoOldVersionsInMemory(t *testing.T) {
	c, _ := open(t, newPath(t))
	saveNew := func() weak.Pointer[registry.Instance] {
		s := newState(20)
		save(t, c, s)
		for service := range s.Registry.Services() {
			for i := range service.Instances() {
				return weak.Make(i)
			}
		}
		return weak.Pointer[registry.Instance]{}
	}
	instance := saveNew()
	runtime.GC()
	if instance.Value() != nil {
		t.Error("the instance is still in memory")
	}
}

func pagesWritten(c *File, f func()) int64 {
	before := c.db.Stats().TxStats
	f()
	after := c.db.Stats().TxStats
	written := after.Sub(&before)
	return written.GetPageCount()
}

func TestSaveWritesOnlyDifferences(t *testing.T) {
	before := newState(1_000)
	txn := before.Registry.Txn()
	for _, op := range []operation.Operation{
		operation.SetMaintenance{
			Service: "service-00003", ID: "10.0.0.35:8080", Maintenance: registry.Maintenance{Enabled: true},
		},
		operation.Deregister{Service: "service-00009", ID: "10.0.0.91:8080"},
	} {
		if _, err := txn.Apply(1_001, op); err != nil {
			t.Fatal(err)
		}
	}
	after := stateOf(txn.Commit())
	c, _ := open(t, newPath(t))
	all := pagesWritten(c, func() { save(t, c, before) })
	difference := pagesWritten(c, func() { save(t, c, after) })
	nothing := pagesWritten(c, func() { save(t, c, after) })
	requireState(t, mustLoad(t, c), after)
	if nothing >= difference || difference > all/4 {
		t.Errorf("pages written: %d for everything, %d for the difference, %d for nothing; "+
			"want at most a quarter for the difference, and less for nothing", all, difference, nothing)
	}

	var restore store.RestoreStaging
	for n := range 40 {
		restore = restore.Add("a", bytes.Repeat([]byte{byte(n)}, 100_000))
	}
	s := with(after, restore, store.IdempotencyRecords{}, history.History{})
	all = pagesWritten(c, func() { save(t, c, s) })

	// bbolt writes the whole last leaf, and splits a leaf only at five keys. So two new chunks cost five and four
	// chunks. One more would exceed the limit.
	added := pagesWritten(c, func() {
		for range 2 {
			restore = restore.Add("a", make([]byte, 100_000))
			save(t, c, with(s, restore, store.IdempotencyRecords{}, history.History{}))
		}
	})
	if added > all/4 {
		t.Errorf("pages written: %d for 40 chunks, %d for two more; want at most a quarter", all, added)
	}
}

func TestFailedSaveChangesNothing(t *testing.T) {
	path := newPath(t)
	c, s := open(t, path)
	random := rand.New(rand.NewPCG(1, 1))
	before := changeState(s, random, 100)
	save(t, c, before)

	c.db.MaxSize = 1
	lost := changeState(before, random, 300)
	requireError(t, c.Save(lost), berrors.ErrMaxSizeReached, path)
	if c.saved["instances"].hash != catalog.InstanceTable(before.Registry).Hash() {
		t.Error("the checkpoint counts the state as saved")
	}
	c.db.MaxSize = 0
	requireState(t, mustLoad(t, c), before)
	after := changeState(lost, random, 20)
	save(t, c, after)
	requireState(t, mustLoad(t, c), after)
}

// If the last sync of a transaction fails, bbolt returns an error, but the file may have the new state.
func TestSaveAfterFailedSaveThatReachedTheDisk(t *testing.T) {
	c, s := open(t, newPath(t))
	random := rand.New(rand.NewPCG(2, 2))
	before := changeState(s, random, 100)
	save(t, c, before)
	lost := changeState(before, random, 200)
	header, err := encodeHeader(lost)
	if err == nil {
		err = c.db.Update(func(tx *bbolt.Tx) error {
			_, err := c.write(tx, lost, header)
			return err
		})
	}
	if err != nil {
		t.Fatal(err)
	}
	after := changeState(before, random, 200)
	save(t, c, after)
	requireState(t, mustLoad(t, c), after)
}

// After a panic in a write, bbolt may hold its locks. Later calls must return an error instead of waiting for them.
func TestPanicInSave(t *testing.T) {
	path := newPath(t)
	c, _ := open(t, path)
	s := newState(10)
	save(t, c, s)
	db := c.db
	c.db = nil
	requireError(t, c.Save(newState(20)), ErrCorrupt, path, "nil pointer")
	c.db = db
	requireError(t, c.Save(s), ErrCorrupt, path, "nil pointer")
	_, err := c.Load()
	requireError(t, err, ErrCorrupt, path, "nil pointer")
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	got, err := readFile(path)
	if err != nil {
		t.Fatal(err)
	}
	requireState(t, got, s)
}

// A power failure leaves any subset of the sectors that were written since the last sync. A transaction syncs before
// and after it writes its meta page. So until the first sync, the file has the old meta pages and any of the other new
// sectors.
func TestPowerFailureInSaveKeepsOldState(t *testing.T) {
	const sector = 512
	path := newPath(t)
	c, old := open(t, path)
	random := rand.New(rand.NewPCG(3, 3))
	read := func() []byte {
		content, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return content
	}
	requireContent := func(content []byte, want store.State) {
		t.Helper()
		crashed := newPath(t)
		err := os.WriteFile(crashed, content, 0o600)
		if err != nil {
			t.Fatal(err)
		}
		got, err := readFile(crashed)
		if err != nil {
			t.Fatal(err)
		}
		requireState(t, got, want)
	}
	for range 5 {
		old = changeState(old, random, 100)
		save(t, c, old)
		before := read()
		next := changeState(old, random, 100)
		save(t, c, next)
		after := read()

		metaEnd := 2 * os.Getpagesize()
		for range 20 {
			crashed := make([]byte, len(after))
			copy(crashed, before)
			for at := metaEnd; at < len(after); at += sector {
				if random.IntN(2) == 0 {
					copy(crashed[at:at+sector], after[at:])
				}
			}
			requireContent(crashed, old)
		}
		crashed := bytes.Clone(after)
		copy(crashed[:metaEnd], before)
		requireContent(crashed, old)
		requireContent(after, next)
		old = next
	}
}

const (
	saverPath       = "MUSTER_TEST_SAVER_PATH" // makes this test binary the process that is killed
	changesPerState = 40
)

// savedStates is a sequence of states that both processes compute in the same way.
type savedStates []store.State

func (s *savedStates) at(n int) store.State {
	if len(*s) == 0 {
		*s = savedStates{{Registry: catalog.NewState()}}
	}
	for len(*s) <= n {
		*s = append(*s, changeState((*s)[len(*s)-1], rand.New(rand.NewPCG(9, uint64(len(*s)))), changesPerState))
	}
	return (*s)[n]
}

func TestKilledProcessLeavesCompleteState(t *testing.T) {
	path := newPath(t)
	random := rand.New(rand.NewPCG(7, 7))
	var states savedStates
	reached := 0
	for n := range testutil.ShortOr(6, 24) {
		wait := func(save time.Duration) { time.Sleep(time.Duration(random.Float64() * float64(save))) }
		if n%2 == 1 {
			wait = func(save time.Duration) { waitForCommit(t, path, save) }
		}
		reported := saveUntilKilled(t, path, reached+1+random.IntN(8), wait)
		s, err := readFile(path)
		if err != nil {
			t.Fatal(err)
		}
		reached = int(s.Index) / changesPerState
		requireState(t, s, states.at(reached))
		if reached < reported || reached > reported+1 {
			t.Fatalf("the process reported state %d, but the file has state %d", reported, reached)
		}
	}
}

// waitForCommit waits until a transaction changes a meta page, which is its last step. If the file is replaced
// meanwhile, it stops after the time of two saves.
func waitForCommit(t *testing.T, path string, save time.Duration) {
	t.Helper()
	metaPages := func() []byte {
		file, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = file.Close() }()
		pages := make([]byte, 2*os.Getpagesize())
		if _, err := io.ReadFull(file, pages); err != nil {
			t.Fatal(err)
		}
		return pages
	}
	start, before := time.Now(), metaPages()
	for bytes.Equal(metaPages(), before) && time.Since(start) < 2*save {
	}
}

// saveUntilKilled starts a process that saves one state after another. When the process has reported the given state,
// saveUntilKilled calls wait with the duration of a save, and kills the process. It returns the last reported state.
func saveUntilKilled(t *testing.T, path string, state int, wait func(save time.Duration)) (reported int) {
	t.Helper()
	saver := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestSaver$")
	saver.Env = append(os.Environ(), saverPath+"="+path)
	saver.Stderr = os.Stderr
	output, err := saver.StdoutPipe()
	if err == nil {
		err = saver.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(output)
	for lines.Scan() {
		var took int64
		if _, err := fmt.Sscan(lines.Text(), &reported, &took); err != nil {
			t.Fatalf("the process printed %q: %v", lines.Text(), err)
		}
		if reported == state {
			wait(time.Duration(took))
			if err := saver.Process.Kill(); err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := saver.Wait(); err == nil || reported < state {
		t.Fatalf("the process exited by itself after state %d: %v", reported, err)
	}
	return reported
}

// TestSaver is the process that [saveUntilKilled] starts.
func TestSaver(t *testing.T) {
	path := os.Getenv(saverPath)
	if path == "" {
		t.SkipNow()
	}
	c, s := open(t, path)
	var states savedStates
	n := int(s.Index) / changesPerState
	next := states.at(n + 1)
	for {
		start := time.Now()
		save(t, c, next)
		took := time.Since(start)
		n++
		next = states.at(n + 1) // before the report, because the test kills the process in the next save
		if _, err := fmt.Println(n, took.Nanoseconds()); err != nil {
			return
		}
	}
}

func fileSize(t *testing.T, path string) int64 {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	return info.Size()
}

func TestMostlyEmptyFileIsCompacted(t *testing.T) {
	path := newPath(t)
	c, _ := open(t, path)
	c.compactSize = 256 << 10
	for n := range 3 {
		save(t, c, newState(5_000))
		large := fileSize(t, path)
		small := newState(100 + n)
		save(t, c, small)
		save(t, c, small)
		if size := fileSize(t, path); size > large/compactRatio {
			t.Errorf("the file has %d bytes for 5000 instances, and %d bytes for 100; want at most a quarter",
				large, size)
		}
		requireState(t, mustLoad(t, c), small)
		_, err := Open(path)
		requireError(t, err, boltfile.ErrInUse)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	c, s := open(t, path)
	s = changeState(s, rand.New(rand.NewPCG(1, 1)), 50)
	save(t, c, s)
	requireState(t, mustLoad(t, c), s)
}

func TestSmallOrFullFileIsNotCompacted(t *testing.T) {
	path := newPath(t)
	c, _ := open(t, path)
	save(t, c, newState(2_000))
	size := fileSize(t, path)
	save(t, c, newState(10))
	if got := fileSize(t, path); got != size {
		t.Errorf("a small file changed from %d to %d bytes", size, got)
	}
	c, _ = open(t, newPath(t))
	c.compactSize = 256 << 10
	save(t, c, newState(2_000))
	if _, needed := c.needsCompaction(); needed {
		t.Error("a full file needs compaction")
	}
}

func TestFileDoesNotGrowWithoutLimit(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	path := newPath(t)
	c, _ := open(t, path)
	c.compactSize = 512 << 10
	random := rand.New(rand.NewPCG(8, 8))
	s := newState(300)
	largest, compactions := int64(0), 0
	for n := range testutil.ShortOr(40, 120) {
		before := fileSize(t, path)
		if n%10 == 0 {
			save(t, c, newState(6_000))
		}
		s = changeState(s, random, 60)
		save(t, c, s)
		size := fileSize(t, path)
		if size < before {
			compactions++
		}
		largest = max(largest, size)
	}
	requireState(t, mustLoad(t, c), s)
	if compactions < 3 || largest > 16<<20 {
		t.Errorf("the file was compacted %d times and grew to %d bytes; want at least 3 times and at most 16 MiB",
			compactions, largest)
	}
}

func TestUnfinishedCompaction(t *testing.T) {
	path := newPath(t)
	c, _ := open(t, path)
	c.compactSize = 256 << 10
	save(t, c, newState(5_000))
	if err := os.MkdirAll(path+compactSuffix+"/directory", 0o700); err != nil {
		t.Fatal(err)
	}
	small := newState(1)
	if err := c.Save(small); err == nil || !strings.Contains(err.Error(), path+compactSuffix) {
		t.Errorf("got error %v; want one that names the new file", err)
	}
	requireState(t, mustLoad(t, c), small) // Only the compaction has failed.
	err := errors.Join(c.Close(), os.RemoveAll(path+compactSuffix),
		os.WriteFile(path+compactSuffix, []byte("half"), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	_, s := open(t, path)
	requireState(t, s, small)
	if _, err := os.Stat(path + compactSuffix); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the unfinished file is still there: %v", err)
	}
}

const benchmarkInstances = 100_000

// BenchmarkSave measures saves with 100 changes in many services or in one, and a complete save.
func BenchmarkSave(b *testing.B) {
	large := newState(benchmarkInstances)
	txn := catalog.NewState().Txn()
	for service := range large.Registry.Services() {
		for i := range service.Instances() {
			moved := *i
			moved.Service, moved.ID = "service-00000", service.Name()+i.ID
			txn.Restore(&moved)
		}
	}
	txn.SetIndex(benchmarkInstances)
	for name, s := range map[string]store.State{
		"100 changes": large, "100 changes in one service": stateOf(txn.Commit()),
	} {
		b.Run(name, func(b *testing.B) {
			c, _ := open(b, newPath(b))
			save(b, c, s)
			b.ReportAllocs()
			for b.Loop() {
				b.StopTimer()
				txn, n := s.Registry.Txn(), 0
				txn.SetIndex(s.Index + 1)
				for service := range s.Registry.Services() {
					for i := range service.Instances() {
						if n++; n%1_000 == 0 {
							next := i.Clone()
							next.ModifyIndex++
							txn.Restore(next)
						}
					}
				}
				s.Registry, s.Index = txn.Commit(), s.Index+1
				b.StartTimer()
				save(b, c, s)
			}
		})
	}
	b.Run("everything", func(b *testing.B) {
		for b.Loop() {
			c, _ := open(b, newPath(b))
			save(b, c, large)
		}
	})
	b.Run("compact", func(b *testing.B) {
		c, _ := open(b, newPath(b))
		save(b, c, large)
		for b.Loop() {
			if err := c.compact(); err != nil {
				b.Fatal(err)
			}
		}
	})
}

func BenchmarkOpenAndLoad(b *testing.B) {
	path := newPath(b)
	c, _ := open(b, path)
	save(b, c, newState(benchmarkInstances))
	if err := c.Close(); err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		if s, err := readFile(path); err != nil || s.Registry.Len() != benchmarkInstances {
			b.Fatal(err)
		}
	}
}

// countingTable counts how often its segments are read. Its hash differs for each number of segments.
type countingTable struct {
	segments int
	reads    *int
}

func (c countingTable) Hash() codec.Hash { return codec.Hash{byte(c.segments)} }

func (c countingTable) Load(_, _ []byte) (countingTable, error) { return c, errors.ErrUnsupported }

func (c countingTable) Segments() iter.Seq[table.Segment] {
	var all []table.Segment
	for n := range c.segments {
		records := func(func(key, value []byte) bool) { *c.reads++ }
		all = append(all, table.Segment{Start: string(numberKey(uint64(n))), Version: n, Records: records})
	}
	return slices.Values(all)
}

func TestSaveReadsOnlyChangedSegments(t *testing.T) {
	c, _ := open(t, newPath(t))
	s := store.NewState(store.NewTable[countingTable](store.Schema{Kind: 'c', Name: "counting"}))
	// A new segment also changes where the previous one ends.
	for _, step := range []struct{ segments, want int }{{100, 100}, {100, 0}, {101, 2}} {
		reads := 0
		store.Set(&s, countingTable{step.segments, &reads})
		if save(t, c, s); reads != step.want {
			t.Errorf("%d of %d segments were read, want %d", reads, step.segments, step.want)
		}
	}
}

// newContent returns the content of a file with dozens of pages after several saves, and its state.
func newContent(t *testing.T) ([]byte, store.State) {
	t.Helper()
	path := newPath(t)
	c, s := open(t, path)
	random := rand.New(rand.NewPCG(4, 2))
	for range 8 {
		s = changeState(s, random, 120)
		save(t, c, s)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return content, s
}

// detectCorruption reports whether a corrupted file is refused. Otherwise it must have the right state.
func detectCorruption(t *testing.T, content []byte, want store.State) (path string, detected bool) {
	t.Helper()
	path = newPath(t)
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	got, err := readFile(path)
	switch {
	case err == nil:
		requireState(t, got, want)
	case !errors.Is(err, ErrCorrupt):
		t.Fatalf("got error %v, want ErrCorrupt", err)
	}
	return path, err != nil
}

func TestFlippedBitIsDetectedOrHarmless(t *testing.T) {
	testutil.SkipSlowWithRace(t)
	const leafPage = 2 // of bbolt
	content, want := newContent(t)
	size := os.Getpagesize()
	pages := 0 // according to the meta pages
	for _, meta := range []int{0, size} {
		pages = max(pages, int(binary.NativeEndian.Uint64(content[meta+16+40:])))
	}
	random := rand.New(rand.NewPCG(200, 0))
	scale := testutil.ShortOr(1, 5)
	total := 0
	flip := func(t *testing.T, at int) (path string, detected bool) {
		t.Helper()
		bit := byte(1) << random.IntN(8)
		content[at] ^= bit
		defer func() { content[at] ^= bit }()
		path, detected = detectCorruption(t, content, want)
		if detected {
			total++
		}
		return path, detected
	}
	// flipAndSave also checks that the next save does not make an undetected flip harmful.
	flipAndSave := func(t *testing.T, at int) {
		t.Helper()
		if path, detected := flip(t, at); !detected {
			c, s := open(t, path)
			next := changeState(s, rand.New(rand.NewPCG(5, 5)), 100)
			save(t, c, next)
			requireState(t, mustLoad(t, c), next)
		}
	}
	t.Run("anywhere", func(t *testing.T) {
		for range 40 * scale {
			flip(t, random.IntN(pages*size))
		}
	})
	t.Run("page headers", func(t *testing.T) {
		for range 20 * scale {
			flipAndSave(t, random.IntN(pages)*size+random.IntN(96))
		}
	})
	t.Run("branches, meta pages and free list", func(t *testing.T) {
		for id := range pages {
			if kind := binary.NativeEndian.Uint16(content[id*size+8:]); kind == 0 || kind == leafPage {
				continue
			}
			for range 4 * scale {
				flipAndSave(t, id*size+random.IntN(256))
			}
		}
	})
	// The layout of the file varies, and with it the share of flips that hit data, more so in a small sample.
	if least := testutil.ShortOr(10, 150); total < least {
		t.Errorf("only %d flipped bits were detected; want at least %d", total, least)
	}
}

func TestTruncatedFileIsDetectedOrHarmless(t *testing.T) {
	content, want := newContent(t)
	random := rand.New(rand.NewPCG(200, 1))
	for range 60 {
		detectCorruption(t, content[:1+random.IntN(len(content)-1)], want)
	}
}

func TestFileTruncatedWhileOpenIsDetected(t *testing.T) {
	path := newPath(t)
	c, _ := open(t, path)
	save(t, c, newState(1_000))
	if err := os.Truncate(path, int64(2*os.Getpagesize())); err != nil {
		t.Fatal(err)
	}
	_, err := c.Load()
	requireError(t, err, ErrCorrupt, path, "part of the file is unreadable")
}

// In most of these cases, the checksums of all values are right.
func TestLoadDetectsWrongRecords(t *testing.T) {
	s := newState(30)
	s = with(s,
		store.RestoreStaging{}.Finish(store.RestoreResult{ID: "a", Index: 1}).Add("b", []byte("one")).
			Add("b", []byte("two")),
		addRecords(store.IdempotencyRecords{}, 3),
		history.History{}.Add(newTransition(0)))
	instance, err := s.Registry.Instance("service-00001", "10.0.0.15:8080")
	if err != nil {
		t.Fatal(err)
	}
	other := instance.Clone()
	other.ID, other.Port = "other", 1
	changed := instance.Clone()
	changed.Port++
	key, otherKey := []byte(instance.Service+"\x00"+instance.ID), []byte(other.Service+"\x00"+other.ID)
	instances := map[string][]byte{
		"other": codec.AppendInstance(nil, other), "changed": codec.AppendInstance(nil, changed),
	}

	type change = func(b *bbolt.Bucket) error
	remove := func(key []byte) change { return func(b *bbolt.Bucket) error { return b.Delete(key) } }
	set := func(key, value []byte) change { return func(b *bbolt.Bucket) error { return put(b, key, value) } }
	flip := func(key []byte) change {
		return func(b *bbolt.Bucket) error {
			value := slices.Clone(b.Get(key))
			value[len(value)-1] ^= 1
			return b.Put(key, value)
		}
	}
	for name, test := range map[string]struct {
		bucket string
		change change
		want   string
	}{
		"instance missing":        {"instances", remove(key), "found 29 instances"},
		"additional instance":     {"instances", set(otherKey, instances["other"]), "found 31 instances"},
		"changed instance":        {"instances", set(key, instances["changed"]), "state hash"},
		"instance misplaced":      {"instances", set(key, instances["other"]), `"service-00001" is stored under`},
		"instance flipped":        {"instances", flip(key), "checksum"},
		"service missing":         {"services", remove([]byte("service-00001")), "no service record"},
		"changed service":         {"services", set([]byte("service-00001"), make([]byte, 16)), "state hash"},
		"service flipped":         {"services", flip([]byte("service-00001")), "checksum"},
		"service without number":  {"services", set([]byte("service-00001"), []byte("index")), "is 5 bytes long"},
		"restore meta missing":    {"restore", remove([]byte("last")), ""},
		"restore meta flipped":    {"restore", flip([]byte("last")), "checksum"},
		"chunk missing":           {"restore", remove([]byte("staged/0000/b")), "any restore"},
		"last chunk missing":      {"restore", remove([]byte("staged/0001/b")), "state hash"},
		"chunk flipped":           {"restore", flip([]byte("staged/0001/b")), "checksum"},
		"record missing":          {"idempotency", remove(numberKey(1)), "state hash"},
		"record flipped":          {"idempotency", flip(numberKey(1)), "checksum"},
		"record without a number": {"idempotency", set([]byte("next"), nil), "sequence number"},
		"transition missing":      {"history", remove(numberKey(0)), "state hash"},
		"transition flipped":      {"history", flip(numberKey(0)), "checksum"},
		"header missing":          {headerBucket, remove([]byte(headerKey)), "header"},
		"header flipped":          {headerBucket, flip([]byte(headerKey)), "header"},
		"header without JSON":     {headerBucket, set([]byte(headerKey), []byte("{")), "header"},
	} {
		t.Run(name, func(t *testing.T) {
			path := newPath(t)
			c, _ := open(t, path)
			save(t, c, s)
			if err := c.db.Update(func(tx *bbolt.Tx) error {
				return test.change(tx.Bucket([]byte(test.bucket)))
			}); err != nil {
				t.Fatal(err)
			}
			_, err := c.Load()
			requireError(t, err, ErrCorrupt, path, test.want)
		})
	}
	for _, bucket := range []string{headerBucket, "services", "instances", "restore", "idempotency", "history"} {
		t.Run("bucket missing: "+bucket, func(t *testing.T) {
			c, _ := open(t, newPath(t))
			save(t, c, s)
			if err := c.db.Update(func(tx *bbolt.Tx) error { return tx.DeleteBucket([]byte(bucket)) }); err != nil {
				t.Fatal(err)
			}
			_, err := c.Load()
			requireError(t, err, ErrCorrupt, "bucket")
		})
	}
}

func TestLoadNewerFormat(t *testing.T) {
	path := newPath(t)
	c, _ := open(t, path)
	want := newState(3)
	save(t, c, want)
	replaceHeader := func(changes map[string]any) {
		t.Helper()
		value, err := codec.VerifyChecksum(c.header)
		fields := map[string]any{}
		err = errors.Join(err, json.Unmarshal(value, &fields))
		maps.Copy(fields, changes)
		b, marshalErr := json.Marshal(fields)
		err = errors.Join(err, marshalErr, c.db.Update(func(tx *bbolt.Tx) error {
			return put(tx.Bucket([]byte(headerBucket)), []byte(headerKey), b)
		}))
		if err != nil {
			t.Fatal(err)
		}
	}
	replaceHeader(map[string]any{"format": format + 1, "new": "field"}) // still readable
	requireState(t, mustLoad(t, c), want)
	next := changeState(want, rand.New(rand.NewPCG(6, 6)), 50)
	save(t, c, next)
	requireState(t, mustLoad(t, c), next)

	replaceHeader(map[string]any{"format": format + 2, "min_reader": format + 1})
	_, err := c.Load()
	requireError(t, err, ErrNewerFormat, path, "requires format 3, but this binary only supports format 2")
}

// All later versions must be able to read the header.
func TestHeaderFormat(t *testing.T) {
	s := newState(3)
	s.Index, s.Commands = 1<<64-1, 2
	b, err := encodeHeader(s)
	want := `{"format":2,"min_reader":2,"cluster_id":"01J0CLUSTER","index":18446744073709551615,"term":3,` +
		`"state_hash":"` +
		s.Hash().String() + `","instances":3,"commands":2}`
	if got := string(b[4:]); got != want || err != nil {
		t.Errorf("got  %s\nwant %s, %v", got, want, err)
	}

	s.Commands = format // This binary refuses a higher version.
	if b, err = encodeHeader(s); err != nil {
		t.Fatal(err)
	}
	h, err := decodeHeader(b)
	if err != nil || h.Index != s.Index || h.Commands != format {
		t.Errorf("got %+v, %v; want the encoded index and version", h, err)
	}
}
