package boltfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/bbolt"
	"pgregory.net/rapid"
)

func openDB(t testing.TB, path string, options *bbolt.Options) *bbolt.DB {
	t.Helper()
	db, err := bbolt.Open(path, 0o600, options)
	if err != nil {
		t.Fatal(err)
	}
	return db
}

func update(t testing.TB, db *bbolt.DB, f func(tx *bbolt.Tx) error) {
	t.Helper()
	if err := db.Update(f); err != nil {
		t.Fatal(err)
	}
}

func bucket(tx *bbolt.Tx, name string) *bbolt.Bucket {
	b, err := tx.CreateBucketIfNotExists([]byte(name))
	if err != nil {
		panic(err)
	}
	return b
}

// newFile returns a file with an inline bucket, a bucket with dozens of pages, and one with a value that needs several
// pages. Some pages are free.
func newFile(t *testing.T) []byte {
	t.Helper()
	path := filepath.Join(t.TempDir(), "test.db")
	db := openDB(t, path, nil)
	random := rand.New(rand.NewPCG(4, 2))
	for range 8 {
		update(t, db, func(tx *bbolt.Tx) error {
			inline, tree, large := bucket(tx, "a inline"), bucket(tx, "b tree"), bucket(tx, "c large")
			err := errors.Join(inline.Put([]byte("one"), []byte("1")), inline.Put([]byte("two"), []byte("2")),
				large.Put([]byte("value"), bytes.Repeat([]byte("long "), 4000)))
			for range 100 {
				err = errors.Join(err, tree.Put(fmt.Appendf(nil, "key %04d", random.IntN(1000)), make([]byte, 150)))
			}
			return err
		})
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func elements(t *testing.T, p page) (all []element) {
	t.Helper()
	end := headerSize + p.count()*elementSize
	for n := range p.count() {
		var e element
		var err error
		if e, end, err = p.element(n, end); err != nil {
			t.Fatal(err)
		}
		all = append(all, e)
	}
	return all
}

func put[T uint16 | uint32 | uint64](b []byte, at int, n T) {
	if _, err := binary.Encode(b[at:], binary.NativeEndian, n); err != nil {
		panic(err)
	}
}

func requireCorrupt(t *testing.T, err error, text string) {
	t.Helper()
	if _, ok := errors.AsType[*CorruptError](err); !ok || !strings.Contains(err.Error(), text) {
		t.Errorf("got error %v, want a CorruptError with %q", err, text)
	}
}

func TestCheckDetectsCorruptedStructure(t *testing.T) {
	content := newFile(t)
	meta, err := readMeta(bytes.NewReader(content))
	if err != nil {
		t.Fatal(err)
	}
	pageAt := func(content []byte, id uint64) page { return content[id*uint64(meta.pageSize):][:meta.pageSize] }
	buckets := elements(t, pageAt(content, meta.root))
	branch, large := binary.NativeEndian.Uint64(buckets[1].value), binary.NativeEndian.Uint64(buckets[2].value)
	leaf := elements(t, pageAt(content, branch))[1].child
	const first = headerSize // offset of the first element
	bucketAt := func(p page, n int) []byte { return elements(t, p)[n].value }
	inlineAt := func(p page) []byte { return bucketAt(p, 0)[bucketSize:] }

	for _, test := range []struct {
		name    string
		page    uint64
		corrupt func(p page)
		want    string
	}{
		{"branch is its own child", branch, func(p page) { put(p, first+8, branch) }, "is referenced twice"},
		{"child after the end", branch, func(p page) { put(p, first+8, uint64(1<<40)) }, "past the last page"},
		{
			"child is the free list", branch, func(p page) { put(p, first+8, meta.freeList) },
			"0x10, expected branch or leaf",
		},
		{"branch without children", branch, func(p page) { put(p, 10, uint16(0)) }, "has no elements"},
		{"branch with too many children", branch, func(p page) { put(p, 10, uint16(1<<15)) }, "invalid offset"},
		{"branch without its last child", branch, func(p page) { put(p, 10, uint16(p.count()-1)) }, "invalid offset"},
		{"branch key after the end", branch, func(p page) { put(p, first, uint32(1<<31)) }, "invalid offset"},
		{"branch key too high", branch, func(p page) { copy(elements(t, p)[1].key, "~") }, "is out of order"},
		{"branch key too low", branch, func(p page) { copy(elements(t, p)[1].key, "\x00") }, "is out of order"},
		{"leaf key too high", leaf, func(p page) { copy(elements(t, p)[0].key, "~") }, "is out of order"},
		{"duplicate leaf key", leaf, func(p page) { e := elements(t, p); copy(e[1].key, e[0].key) }, "is out of order"},
		{"leaf value after the end", leaf, func(p page) { put(p, first+12, uint32(1<<31)) }, "invalid offset"},
		{
			"leaf value too short", leaf, func(p page) {
				put(p, first+12, uint32(number(p[first+12:])-1))
			}, "invalid offset",
		},
		{"leaf value is a bucket", leaf, func(p page) { put(p, first, uint32(bucketFlag)) }, "has no valid page"},
		{"leaf without its last element", leaf, func(p page) { put(p, 10, uint16(p.count()-1)) }, "invalid offset"},
		{"leaf without elements", leaf, func(p page) { put(p, 10, uint16(0)) }, "has no elements"},
		{"wrong page ID", leaf, func(p page) { put(p, 0, branch) }, "mismatched ID"},
		{"too many overflow pages", leaf, func(p page) { put(p, 12, uint32(1<<20)) }, "past the last page"},
		{"missing overflow page", large, func(p page) { put(p, 12, p.overflow()-1) }, "invalid offset"},
		{"unused overflow pages", large, func(p page) { put(p, first+12, uint32(100)) }, "with 4 overflow pages"},
		{
			"bucket after the end", meta.root, func(p page) {
				put(bucketAt(p, 1), 0, uint64(1<<40))
			}, "past the last page",
		},
		{"truncated bucket", meta.root, func(p page) { put(p, first+12, uint32(3)) }, "is truncated"},
		{
			"inline bucket without an element", meta.root, func(p page) {
				put(inlineAt(p), 10, uint16(1))
			}, "invalid offset",
		},
		{
			"inline bucket without elements", meta.root, func(p page) {
				put(inlineAt(p), 10, uint16(0))
			}, "has no elements",
		},
		{"inline bucket with unused bytes", meta.root, func(p page) {
			put(inlineAt(p), headerSize+elementSize+12, uint32(0)) // the length of the second value
		}, "inline page is"},
		{
			"inline bucket of unknown kind", meta.root, func(p page) {
				put(inlineAt(p), 8, uint16(9))
			}, "has no valid page",
		},
		{"root without elements", meta.root, func(p page) { put(p, 10, uint16(0)) }, "has no elements"},
		{
			"free list of another kind", meta.freeList, func(p page) { put(p, 8, uint16(leafPage)) },
			"0x2, expected free list",
		},
		{"free list too long", meta.freeList, func(p page) {
			put(p, 10, uint16(1<<16-1))
			put(p, first, uint64(1<<60))
		}, "free list is truncated"},
		{"free list with a used page", meta.freeList, func(p page) { put(p, first, meta.root) }, "free list: page"},
		{
			"free list with a meta page", meta.freeList, func(p page) { put(p, first, uint64(1)) },
			"page 1 is referenced twice",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			corrupted := bytes.Clone(content)
			test.corrupt(pageAt(corrupted, test.page))
			requireCorrupt(t, checkFile(bytes.NewReader(corrupted), int64(len(corrupted))), test.want)
		})
	}
	for n, name := range []string{"first meta page", "second meta page"} {
		t.Run(name, func(t *testing.T) {
			corrupted := bytes.Clone(content)
			corrupted[n*meta.pageSize+headerSize+50] ^= 1
			requireCorrupt(t, checkFile(bytes.NewReader(corrupted), int64(len(corrupted))), "meta page at byte")
		})
	}
	t.Run("truncated file", func(t *testing.T) {
		size := int(meta.pages-1) * meta.pageSize
		requireCorrupt(t, checkFile(bytes.NewReader(content[:size]), int64(size)), "file is truncated")
	})
}

func TestCheckAcceptsEveryFileOfBbolt(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		path := filepath.Join(t.TempDir(), "test.db")
		for range rapid.IntRange(1, 3).Draw(r, "openings") {
			db := openDB(t, path, &bbolt.Options{
				OpenFile: new(File).Open, NoSync: true, FreelistType: bbolt.FreelistMapType,
				NoFreelistSync: rapid.Bool().Draw(r, "no free list"),
			})
			random := rand.New(rand.NewPCG(rapid.Uint64().Draw(r, "seed"), 0))
			for range rapid.IntRange(0, 12).Draw(r, "transactions") {
				update(t, db, func(tx *bbolt.Tx) error { return changeRandomly(tx, random) })
			}
			if err := db.Close(); err != nil {
				r.Fatal(err)
			}
		}
		content, err := os.ReadFile(path)
		if err == nil {
			err = checkFile(bytes.NewReader(content), int64(len(content)))
		}
		if err != nil {
			r.Fatal(err)
		}
	})
}

// changeRandomly puts and deletes values of all sizes, and sometimes a whole bucket.
func changeRandomly(tx *bbolt.Tx, random *rand.Rand) error {
	name := fmt.Sprintf("bucket %d", random.IntN(4))
	if random.IntN(8) == 0 && tx.Bucket([]byte(name)) != nil {
		return tx.DeleteBucket([]byte(name))
	}
	b := bucket(tx, name)
	first := random.IntN(2000)
	for n := range random.IntN(200) {
		size := random.IntN(300)
		if random.IntN(50) == 0 {
			size = random.IntN(20_000)
		}
		err := b.Put(fmt.Appendf(nil, "key %06d", first+n), make([]byte, size))
		if random.IntN(3) == 0 {
			err = b.Delete(fmt.Appendf(nil, "key %06d", random.IntN(2000)))
		}
		if err != nil {
			return err
		}
	}
	if random.IntN(10) > 0 {
		return nil
	}
	c := b.Cursor()
	for key, _ := c.First(); key != nil; key, _ = c.First() {
		if err := c.Delete(); err != nil {
			return err
		}
	}
	return nil
}

func TestFileIsLocked(t *testing.T) {
	path := filepath.Join(t.TempDir(), "test.db")
	var first, second, third File
	db := openDB(t, path, &bbolt.Options{OpenFile: first.Open})
	if !first.Created() {
		t.Error("a new file does not count as created")
	}
	if _, err := bbolt.Open(path, 0o600, &bbolt.Options{OpenFile: second.Open}); !errors.Is(err, ErrInUse) {
		t.Errorf("got error %v; want ErrInUse", err)
	}
	second.Release()
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	db = openDB(t, path, &bbolt.Options{OpenFile: third.Open})
	if third.Created() {
		t.Error("an existing file counts as created")
	}
	third.Release() // as if bbolt had panicked
	openDB(t, path, &bbolt.Options{OpenFile: new(File).Open})
	_ = db // keeps the file mapped
}

func TestWithRecover(t *testing.T) {
	path := filepath.Join(t.TempDir(), "test.db")
	if err := os.WriteFile(path, newFile(t), 0o600); err != nil {
		t.Fatal(err)
	}
	db := openDB(t, path, nil)
	if err := os.Truncate(path, int64(2*os.Getpagesize())); err != nil {
		t.Fatal(err)
	}
	err := WithRecover(func() error {
		return db.View(func(tx *bbolt.Tx) error {
			return tx.Bucket([]byte("b tree")).ForEach(func(_, value []byte) error {
				_ = bytes.Clone(value)
				return nil
			})
		})
	})
	requireCorrupt(t, err, "part of the file is unreadable")
	requireCorrupt(t, WithRecover(func() error { panic("a panic") }), "a panic")
	failed := errors.New("failed")
	if err := WithRecover(func() error { return failed }); !errors.Is(err, failed) {
		t.Errorf("got error %v; want that of the function", err)
	}
}

func TestHalfCreatedFileIsCreatedAgain(t *testing.T) {
	path := filepath.Join(t.TempDir(), "db")
	for range 2 {
		var f File
		file, err := f.Open(path, os.O_CREATE|os.O_RDWR, 0o600)
		if err != nil || !f.Created() {
			t.Fatalf("got %v, want a new file", err)
		}
		// The disk has no space for the fourth page.
		if _, err := file.Write(make([]byte, 3*os.Getpagesize())); err != nil {
			t.Fatal(err)
		}
		f.RemoveIfCreated()
		f.Release()
	}
}
