package checkpoint

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"testing"

	"go.etcd.io/bbolt"

	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/history"
)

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
	const leafPage = 2 // of bbolt
	content, want := newContent(t)
	size := os.Getpagesize()
	pages := 0 // according to the meta pages
	for _, meta := range []int{0, size} {
		pages = max(pages, int(binary.NativeEndian.Uint64(content[meta+16+40:])))
	}
	random := rand.New(rand.NewPCG(200, 0))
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
		for range 200 {
			flip(t, random.IntN(pages*size))
		}
	})
	t.Run("page headers", func(t *testing.T) {
		for range 100 {
			flipAndSave(t, random.IntN(pages)*size+random.IntN(96))
		}
	})
	t.Run("branches, meta pages and free list", func(t *testing.T) {
		for id := range pages {
			if kind := binary.NativeEndian.Uint16(content[id*size+8:]); kind == 0 || kind == leafPage {
				continue
			}
			for range 20 {
				flipAndSave(t, id*size+random.IntN(256))
			}
		}
	})
	if total < 150 {
		t.Errorf("only %d flipped bits were detected; want at least 150", total)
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
	requireError(t, err, ErrCorrupt, path, "can't read a part of the file")
}

// In most of these cases, the checksums of all values are right.
func TestLoadDetectsWrongRecords(t *testing.T) {
	s := newState(30)
	s = with(s,
		store.RestoreStaging{}.Finish(store.RestoreResult{ID: "a", Index: 1}).Add("b", []byte("one")).Add("b", []byte("two")),
		addRecords(store.IdempotencyRecords{}, 3), history.History{}.Add(newTransition(0), history.Cause{Rule: history.RuleRegistered}))
	instance, err := s.Registry.Instance("service-00001", "10.0.0.15:8080")
	if err != nil {
		t.Fatal(err)
	}
	other := instance.Clone()
	other.ID, other.Port = "other", 1
	changed := instance.Clone()
	changed.Port++
	key, otherKey := []byte(instance.Service+"\x00"+instance.ID), []byte(other.Service+"\x00"+other.ID)
	instances := map[string][]byte{"other": codec.AppendInstance(nil, other), "changed": codec.AppendInstance(nil, changed)}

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
		"instance missing":        {"instances", remove(key), "there are 29 instances"},
		"additional instance":     {"instances", set(otherKey, instances["other"]), "there are 31 instances"},
		"changed instance":        {"instances", set(key, instances["changed"]), "the state hash"},
		"instance misplaced":      {"instances", set(key, instances["other"]), `"service-00001" is misplaced`},
		"instance flipped":        {"instances", flip(key), "checksum"},
		"service missing":         {"services", remove([]byte("service-00001")), "but no record"},
		"changed service":         {"services", set([]byte("service-00001"), make([]byte, 16)), "the state hash"},
		"service flipped":         {"services", flip([]byte("service-00001")), "checksum"},
		"service without number":  {"services", set([]byte("service-00001"), []byte("index")), "5 bytes instead of 16"},
		"restore meta missing":    {"restore", remove([]byte("last")), ""},
		"restore meta flipped":    {"restore", flip([]byte("last")), "checksum"},
		"chunk missing":           {"restore", remove([]byte("staged/0000/b")), "belongs to no restore"},
		"last chunk missing":      {"restore", remove([]byte("staged/0001/b")), "the state hash"},
		"chunk flipped":           {"restore", flip([]byte("staged/0001/b")), "checksum"},
		"record missing":          {"idempotency", remove(numberKey(1)), "the state hash"},
		"record flipped":          {"idempotency", flip(numberKey(1)), "checksum"},
		"record without a number": {"idempotency", set([]byte("next"), nil), "has no number"},
		"transition missing":      {"history", remove(numberKey(0)), "the state hash"},
		"transition flipped":      {"history", flip(numberKey(0)), "checksum"},
		"events missing":          {"events", remove([]byte("events")), ""},
		"events flipped":          {"events", flip([]byte("events")), "checksum"},
		"header missing":          {headerBucket, remove([]byte(headerKey)), "header"},
		"header flipped":          {headerBucket, flip([]byte(headerKey)), "header"},
		"header without JSON":     {headerBucket, set([]byte(headerKey), []byte("{")), "header"},
	} {
		t.Run(name, func(t *testing.T) {
			path := newPath(t)
			c, _ := open(t, path)
			save(t, c, s)
			if err := c.db.Update(func(tx *bbolt.Tx) error { return test.change(tx.Bucket([]byte(test.bucket))) }); err != nil {
				t.Fatal(err)
			}
			_, err := c.Load()
			requireError(t, err, ErrCorrupt, path, test.want)
		})
	}
	for _, bucket := range []string{headerBucket, "services", "instances", "restore", "idempotency", "history", "events"} {
		t.Run("bucket missing: "+bucket, func(t *testing.T) {
			c, _ := open(t, newPath(t))
			save(t, c, s)
			if err := c.db.Update(func(tx *bbolt.Tx) error { return tx.DeleteBucket([]byte(bucket)) }); err != nil {
				t.Fatal(err)
			}
			_, err := c.Load()
			requireError(t, err, ErrCorrupt, "the bucket")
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
	requireError(t, err, ErrNewerFormat, path, "reads format 2, and this one reads format 1: use a newer muster")
}

// All later versions must be able to read the header.
func TestHeaderFormat(t *testing.T) {
	s := newState(3)
	s.Index, s.Commands = 1<<64-1, 2
	b, err := encodeHeader(s)
	want := `{"format":1,"min_reader":1,"cluster_id":"01J0CLUSTER","index":18446744073709551615,"term":3,"state_hash":"` +
		s.Hash().String() + `","instances":3,"commands":2}`
	if got := string(b[4:]); got != want || err != nil {
		t.Errorf("got  %s\nwant %s, %v", got, want, err)
	}
	h, err := decodeHeader(b)
	if err != nil || h.Index != s.Index || h.Commands != 2 {
		t.Errorf("got %+v, %v; want the encoded index and version", h, err)
	}
}
