package fsm

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"iter"
	"path/filepath"
	"slices"
	"testing"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/checkpoint"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/table"
)

// This file has all that a new table and its command need, apart from one line in each of the two lists.

// words is a table with a sorted set of words.
type words struct {
	sorted []string
	hash   codec.Hash
}

func (w words) with(word string) words {
	if n, found := slices.BinarySearch(w.sorted, word); !found {
		w.sorted = slices.Insert(slices.Clip(w.sorted), n, word)
		w.hash.AddBytes([]byte("#word\x00" + word))
	}
	return w
}

func (w words) Hash() codec.Hash { return w.hash }

func (w words) Segments() iter.Seq[table.Segment] {
	return table.OneSegment(func(yield func(key, value []byte) bool) {
		for _, word := range w.sorted {
			if !yield([]byte(word), nil) {
				return
			}
		}
	})
}

func (w words) Load(key, _ []byte) (words, error) {
	return w.with(string(key)), addWord(key).Validate()
}

// addWord is the command of the table.
type addWord string

const kindAddWord = 'w'

func decodeAddWord(b []byte) (Command, error) { return addWord(b), nil }

func (a addWord) Encode() []byte { return encodeCommand(kindAddWord, []byte(a)) }
func (a addWord) Keys() []string { return []string{string(a)} }
func (addWord) MinVersion() int  { return 1 }
func (addWord) Idempotent() bool { return true }

func (a addWord) Validate() error {
	if !registry.ValidName(string(a)) {
		return registry.ErrInvalid
	}
	return nil
}

func (a addWord) apply(t *txn) (Result, error) {
	store.Set(&t.state, store.Get[words](&t.state).with(string(a)))
	return Result{}, nil
}

// withWords returns the log of a machine that has the table and the command, and has added words.
func withWords(t *testing.T, toy store.Table, added ...addWord) *fakeLog {
	t.Helper()
	log := &fakeLog{machine: NewMachine(store.NewState(toy), func() string { return "toy" })}
	log.machine.decoders[kindAddWord] = decodeAddWord
	for _, command := range added {
		if _, err := log.propose(t.Context(), command); err != nil {
			t.Fatal(err)
		}
	}
	return log
}

func wantWords(t *testing.T, s store.State, want ...string) {
	t.Helper()
	if got := store.Get[words](&s).sorted; !slices.Equal(got, want) {
		t.Errorf("the table has %q, want %q", got, want)
	}
}

func TestToyTable(t *testing.T) {
	toy := store.NewTable[words](store.Schema{Kind: 'w', Name: "words"})
	m := withWords(t, toy, "pear", "apple").machine

	t.Run("validation", func(t *testing.T) {
		if _, _, err := m.CheckCommand(addWord("").Encode()); !errors.Is(err, registry.ErrInvalid) {
			t.Errorf("an empty word is refused with %v, want ErrInvalid", err)
		}
	})
	t.Run("hash", func(t *testing.T) {
		for index, want := range []words{{}, words{}.with("pear"), words{}.with("apple").with("pear")} {
			if got, _ := m.HashAt(uint64(index)); got != want.hash {
				t.Errorf("the hash after entry %d is %s, want %s", index, got, want.hash)
			}
		}
	})
	t.Run("snapshot", func(t *testing.T) {
		other := withWords(t, toy, "plum").machine
		if err := other.Restore(io.NopCloser(bytes.NewReader(stateBytes(t, m)))); err != nil {
			t.Fatal(err)
		}
		wantWords(t, other.State(), "apple", "pear")
		requireRefused(t, stateBytes(t, m)) // by a binary without the table
	})
	t.Run("checkpoint", func(t *testing.T) {
		file, err := checkpoint.Open(filepath.Join(t.TempDir(), "state.db"))
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		load := func() store.State {
			s, err := file.Load(toy)
			if err != nil {
				t.Fatal(err)
			}
			return s
		}
		save := func(m *Machine) {
			if err := file.Save(m.State()); err != nil {
				t.Fatal(err)
			}
		}
		load()
		save(populated(t, 1, 3)) // by a binary without the table
		wantWords(t, load())
		save(m)
		wantWords(t, load(), "apple", "pear")
		save(withWords(t, toy, "pear", "plum").machine)
		wantWords(t, load(), "pear", "plum")
		if _, err := file.Load(); !errors.Is(err, checkpoint.ErrCorrupt) {
			t.Errorf("a binary without the table loads the file with %v, want ErrCorrupt", err)
		}
	})
}

func TestToyTableInBackupAndRestore(t *testing.T) {
	for name, c := range map[string]struct {
		inBackup bool
		policy   store.RestorePolicy
		want     []string
	}{
		"replace":             {true, store.Replace, []string{"saved"}},
		"keep":                {false, store.Keep, []string{"current"}},
		"keep despite backup": {true, store.Keep, []string{"current"}},
		"clear":               {true, store.Clear, nil},
	} {
		t.Run(name, func(t *testing.T) {
			toy := store.NewTable[words](store.Schema{
				Kind: 'w', Name: "words", InBackup: c.inBackup, OnRestore: c.policy,
			})
			backup := backupOf(t, withWords(t, toy, "saved").machine)
			if got := bytes.Contains(backup, []byte("saved")); got != c.inBackup {
				t.Errorf("the backup contains the word: %t, want %t", got, c.inBackup)
			}
			log := withWords(t, toy, "current")
			if _, err := Restore(t.Context(), log.propose, RestoreOptions{}, bytes.NewReader(backup),
				sha256.Sum256(backup)); err != nil {
				t.Fatal(err)
			}
			wantWords(t, log.machine.State(), c.want...)
			wantConsistent(t, log.machine)
		})
	}
}
