package boltfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"io/fs"
	"slices"
)

// The layout of bbolt's file format 2. Numbers have the byte order of the machine.
//
//	page     ID (8 bytes), kind (2), count (2), overflow (4), then the elements, then their keys and values
//	         without gaps
//	branch   element: position of the key (4), length of the key (4), child page (8)
//	leaf     element: flags (4), position of the key (4), length of the key (4), length of the value after it (4)
//	bucket   value: root page (8), counter (8); if the root is 0, its only page follows
//	meta     magic (4), version (4), page size (4), flags (4), root page (8), counter (8), free list page (8),
//	         number of pages (8), transaction (8), FNV-1a of all that (8)
const (
	headerSize  = 16 // of a page
	elementSize = 16
	bucketSize  = 16 // without an inline page
	metaSize    = 64

	branchPage   = 0x01
	leafPage     = 0x02
	freeListPage = 0x10

	bucketFlag = 0x01

	// noFreeList is stored in place of the page of the free list, if the file has no free list.
	noFreeList = 1<<64 - 1

	// longFreeList is stored in place of the count of a free list, if the count does not fit into
	// the header. The count then comes first in the list.
	longFreeList = 0xFFFF

	metaPages   = 2 // at the start of the file
	minPageSize = 1 << 10
)

// checkFile checks the structure of a bbolt file of the given size: every page has the right ID and
// is used once, keys are in order, and the content of a page has no gaps, so a corrupted length
// can't hide a record. It returns a [CorruptError] or an error of the file system.
func checkFile(file io.ReaderAt, size int64) error {
	err := check(file, size)
	if _, ok := errors.AsType[*fs.PathError](err); ok || err == nil {
		return err
	}
	return &CorruptError{err.Error()}
}

func check(file io.ReaderAt, size int64) error {
	m, err := readMeta(file)
	if err != nil {
		return err
	}
	if pages := uint64(size) / uint64(m.pageSize); m.pages > pages {
		return fmt.Errorf("file is truncated: only %d of %d pages are present", pages, m.pages)
	}
	c := checker{file: file, pageSize: m.pageSize, used: make([]bool, m.pages)}
	for id := range metaPages {
		c.used[id] = true
	}
	if err := c.tree(m.root, nil, nil); err != nil {
		return err
	}
	return c.freeList(m.freeList)
}

type meta struct {
	pageSize    int
	root        uint64
	freeList    uint64
	pages       uint64
	transaction uint64
}

// readMeta returns the newer meta page. Transactions write the two pages alternately. If one is
// corrupted, bbolt uses the other one and silently returns to the state before the last
// transaction. So both must be valid here. An interrupted transaction corrupts neither, because a
// meta page fits into one sector of the disk.
func readMeta(file io.ReaderAt) (meta, error) {
	first, err := parseMeta(file, 0)
	if err != nil {
		return meta{}, err
	}
	second, err := parseMeta(file, first.pageSize)
	if err != nil {
		return meta{}, err
	}
	if first.pageSize != second.pageSize {
		return meta{}, errors.New("meta pages have different page sizes")
	}
	if first.transaction > second.transaction {
		return first, nil
	}
	return second, nil
}

func parseMeta(file io.ReaderAt, offset int) (meta, error) {
	const magic, version = 0xED0CDAED, 2
	b := make([]byte, metaSize)
	if _, err := file.ReadAt(b, int64(offset+headerSize)); err != nil && !errors.Is(err, io.EOF) {
		return meta{}, err
	}

	content := b[:metaSize-8]
	checksum := binary.NativeEndian.Uint64(b[metaSize-8:])
	hash := fnv.New64a()
	hash.Write(content)
	m := meta{
		pageSize:    number(b[8:]),
		root:        binary.NativeEndian.Uint64(b[16:]),
		freeList:    binary.NativeEndian.Uint64(b[32:]),
		pages:       binary.NativeEndian.Uint64(b[40:]),
		transaction: binary.NativeEndian.Uint64(b[48:]),
	}

	knownFormat := number(b) == magic && number(b[4:]) == version
	intact := knownFormat && checksum == hash.Sum64()
	plausible := m.pageSize >= minPageSize && m.pages >= metaPages
	if !intact || !plausible {
		return meta{}, fmt.Errorf("meta page at byte %d is corrupted", offset)
	}
	return m, nil
}

// page is a page and its overflow pages.
type page []byte

func (p page) id() uint64       { return binary.NativeEndian.Uint64(p) }
func (p page) kind() uint16     { return binary.NativeEndian.Uint16(p[8:]) }
func (p page) count() int       { return int(binary.NativeEndian.Uint16(p[10:])) }
func (p page) overflow() uint32 { return binary.NativeEndian.Uint32(p[12:]) }

// isEmptyLeaf reports whether the page is a leaf that has only zeros after its header.
func (p page) isEmptyLeaf() bool {
	if p.kind() != leafPage {
		return false
	}
	return !slices.ContainsFunc(p[headerSize:], func(b byte) bool { return b != 0 })
}

type element struct {
	key, value []byte
	bucket     bool   // in a leaf
	child      uint64 // in a branch
}

// element returns element n of a branch or leaf. Its key must begin at offset start.
func (p page) element(n, start int) (e element, end int, err error) {
	at := headerSize + n*elementSize
	if at+elementSize > len(p) {
		return e, 0, fmt.Errorf("page %d: element %d extends past the end of the page", p.id(), n)
	}

	var position, keySize, valueSize int
	if b := p[at:]; p.kind() == leafPage {
		e.bucket = number(b)&bucketFlag != 0
		position = number(b[4:])
		keySize = number(b[8:])
		valueSize = number(b[12:])
	} else {
		position = number(b)
		keySize = number(b[4:])
		e.child = binary.NativeEndian.Uint64(b[8:])
	}

	keyEnd := start + keySize
	end = keyEnd + valueSize
	if at+position != start || end > len(p) {
		return e, 0, fmt.Errorf("page %d: data of element %d is at an invalid offset", p.id(), n)
	}
	e.key = p[start:keyEnd]
	e.value = p[keyEnd:end]
	return e, end, nil
}

// checker checks all pages that can be reached from the meta page.
type checker struct {
	file     io.ReaderAt
	pageSize int
	used     []bool // by page ID
	buffer   page   // for the next page
}

// use marks pages as used. It fails if one is used already, so the check ends even if pages refer
// to each other in a cycle.
func (c *checker) use(id, count uint64) error {
	if total := uint64(len(c.used)); id >= total || count > total-id {
		return fmt.Errorf("range of %d pages starting at page %d extends past the last page", count, id)
	}
	for n := id; n < id+count; n++ {
		if c.used[n] {
			return fmt.Errorf("page %d is referenced twice", n)
		}
		c.used[n] = true
	}
	return nil
}

func (c *checker) read(id uint64) (page, error) {
	if err := c.use(id, 1); err != nil {
		return nil, err
	}
	p := c.buffer
	c.buffer = nil
	if p == nil {
		p = make(page, c.pageSize)
	}
	if _, err := c.file.ReadAt(p, int64(id)*int64(c.pageSize)); err != nil {
		return nil, err
	}
	if p.id() != id {
		return nil, fmt.Errorf("page %d has mismatched ID %d", id, p.id())
	}
	if overflow := uint64(p.overflow()); overflow > 0 {
		if err := c.use(id+1, overflow); err != nil {
			return nil, err
		}
		p = append(p, make(page, overflow*uint64(c.pageSize))...)
		if _, err := c.file.ReadAt(p[c.pageSize:], int64(id+1)*int64(c.pageSize)); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// tree checks a page and all pages below it. Keys must be at least low and less than high, unless
// high is nil.
func (c *checker) tree(id uint64, low, high []byte) error {
	p, err := c.read(id)
	if err != nil {
		return err
	}
	end, err := c.elements(p, low, high)
	if err == nil && (end-1)/c.pageSize != int(p.overflow()) {
		err = fmt.Errorf("page %d: size of %d bytes is inconsistent with %d overflow pages", id, end, p.overflow())
	}
	c.buffer = p[:c.pageSize]
	return err
}

// elements checks the elements of a branch or leaf and everything below them.
// It returns the offset at which they end.
func (c *checker) elements(p page, low, high []byte) (end int, err error) {
	isBranch := p.kind() == branchPage
	switch {
	case !isBranch && p.kind() != leafPage:
		return 0, fmt.Errorf("page %d has type %#x, expected branch or leaf", p.id(), p.kind())
	case p.count() == 0 && !p.isEmptyLeaf():
		return 0, fmt.Errorf("page %d unexpectedly has no elements", p.id())
	}

	end = headerSize + p.count()*elementSize
	var child uint64 // not checked yet, because its highest key depends on the next element
	for n := range p.count() {
		var e element
		if e, end, err = p.element(n, end); err != nil {
			return 0, err
		}
		order := bytes.Compare(e.key, low)
		repeated := order == 0 && n > 0 // Only the first key may be equal to low.
		tooLow := order < 0 || repeated
		tooHigh := high != nil && bytes.Compare(e.key, high) >= 0
		if tooLow || tooHigh {
			return 0, fmt.Errorf("page %d: key %q is out of order", p.id(), e.key)
		}
		switch {
		case isBranch && n > 0:
			err = c.tree(child, low, e.key)
		case e.bucket:
			err = c.bucket(e)
		}
		if err != nil {
			return 0, err
		}
		low = e.key
		child = e.child
	}
	if isBranch {
		err = c.tree(child, low, high)
	}
	return end, err
}

// bucket checks the pages of a bucket, or its inline page.
func (c *checker) bucket(e element) error {
	if len(e.value) < bucketSize {
		return fmt.Errorf("bucket %q is truncated", e.key)
	}
	if root := binary.NativeEndian.Uint64(e.value); root != 0 {
		return c.tree(root, nil, nil)
	}
	inline := page(e.value[bucketSize:])
	if len(inline) < headerSize || inline.kind() != leafPage {
		return fmt.Errorf("bucket %q has no valid page", e.key)
	}
	end, err := c.elements(inline, nil, nil)
	if err == nil && end != len(inline) {
		err = fmt.Errorf("inline page is %d bytes long, expected %d", len(inline), end)
	}
	if err != nil {
		return fmt.Errorf("bucket %q: %w", e.key, err)
	}
	return nil
}

// freeList marks all free pages as used, so that no page is both free and in use.
func (c *checker) freeList(id uint64) error {
	if id == noFreeList {
		return nil
	}
	p, err := c.read(id)
	if err != nil {
		return err
	}
	if p.kind() != freeListPage {
		return fmt.Errorf("page %d has type %#x, expected free list", id, p.kind())
	}

	count := uint64(p.count())
	list := p[headerSize:]
	if count == longFreeList {
		count = binary.NativeEndian.Uint64(list)
		list = list[8:]
	}
	if count > uint64(len(list)/8) {
		return fmt.Errorf("free list is truncated: expected %d entries", count)
	}
	for n := range count {
		if err := c.use(binary.NativeEndian.Uint64(list[n*8:]), 1); err != nil {
			return fmt.Errorf("free list: %w", err)
		}
	}
	return nil
}

// number reads 4 bytes. Sums of a few numbers do not overflow, because muster runs on 64-bit
// machines only.
func number(b []byte) int { return int(binary.NativeEndian.Uint32(b)) }
