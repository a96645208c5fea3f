package codec

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
)

// Checksum returns the CRC32C (Castagnoli) of the concatenated parts.
// It protects everything that a node stores.
func Checksum(parts ...[]byte) (sum uint32) {
	table := crc32.MakeTable(crc32.Castagnoli) // returns a shared table
	for _, part := range parts {
		sum = crc32.Update(sum, table, part)
	}
	return sum
}

// AppendChecksummed appends the CRC32C of a payload and the payload to b. Use it where the length
// is stored elsewhere, as in a database. For a stream, use a [Writer].
func AppendChecksummed(b, payload []byte) []byte {
	b = binary.LittleEndian.AppendUint32(b, Checksum(payload))
	return append(b, payload...)
}

// VerifyChecksum verifies what [AppendChecksummed] has appended, and returns the payload, which is
// a part of b.
func VerifyChecksum(b []byte) ([]byte, error) {
	if len(b) < crc32.Size {
		return nil, fmt.Errorf("%w: too short to contain a checksum (%d bytes)", ErrCorrupt, len(b))
	}
	payload := b[crc32.Size:]
	want := binary.LittleEndian.Uint32(b)
	if got := Checksum(payload); got != want {
		return nil, fmt.Errorf("%w: checksum mismatch: stored %08x, computed %08x", ErrCorrupt, want, got)
	}
	return payload, nil
}

// EncodeJSON returns a checksum, followed by v as JSON.
// Use it for small records that all later versions must be able to read.
func EncodeJSON(v any) ([]byte, error) {
	b, err := json.Marshal(v)
	return AppendChecksummed(nil, b), err
}

// DecodeJSON verifies what [EncodeJSON] has returned, and decodes it into v.
func DecodeJSON(b []byte, v any) error {
	b, err := VerifyChecksum(b)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, v)
}

// In a stream, the length of the payload stands before the checksum, which covers the length too.
// Otherwise a run of zeros would be valid empty records.
const (
	lengthSize = 4
	headerSize = lengthSize + crc32.Size
)

// ErrTooLarge is the error for a record that exceeds the limit of a [Writer].
var ErrTooLarge = errors.New("record too large")

// Writer writes a stream of records. It is not safe for concurrent use.
type Writer struct {
	w     io.Writer
	limit int
	frame []byte // reused
}

// NewWriter returns a writer of records with up to limit bytes. It calls w.Write once for each
// record, so w should be buffered.
func NewWriter(w io.Writer, limit int) *Writer { return &Writer{w: w, limit: limit} }

// Append writes one record. After [ErrTooLarge], nothing was written.
func (w *Writer) Append(payload []byte) error {
	if len(payload) > w.limit {
		return fmt.Errorf("%w: %d bytes exceeds the limit of %d", ErrTooLarge, len(payload), w.limit)
	}
	length := binary.LittleEndian.AppendUint32(w.frame[:0], uint32(len(payload)))
	w.frame = binary.LittleEndian.AppendUint32(length, Checksum(length, payload))
	w.frame = append(w.frame, payload...)
	_, err := w.w.Write(w.frame)
	return err
}

// Reader reads the stream of a [Writer]. It is not safe for concurrent use.
type Reader struct {
	r       io.Reader
	limit   int
	offset  int64 // of the next record
	payload bytes.Buffer
}

// NewReader returns a reader of records with up to limit bytes.
// It never reads beyond the current record, so r should be buffered.
func NewReader(r io.Reader, limit int) *Reader { return &Reader{r: r, limit: limit} }

// Next returns the payload of the next record, which is valid until the next call. It returns
// [io.EOF] at the end of the stream, and [ErrCorrupt] if a record is corrupted, cut off or too
// large. The buffer grows only with the bytes that arrive, so a corrupt length can't cause a large
// allocation.
func (r *Reader) Next() ([]byte, error) {
	var header [headerSize]byte
	switch _, err := io.ReadFull(r.r, header[:]); {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return nil, fmt.Errorf("%w: truncated at byte %d", ErrCorrupt, r.offset)
	case err != nil:
		return nil, err
	}
	length := binary.LittleEndian.Uint32(header[:])
	want := binary.LittleEndian.Uint32(header[lengthSize:])
	if int64(length) > int64(r.limit) {
		return nil, fmt.Errorf("%w: record at byte %d is %d bytes long, exceeding the limit of %d",
			ErrCorrupt, r.offset, length, r.limit)
	}

	r.payload.Reset()
	switch n, err := io.CopyN(&r.payload, r.r, int64(length)); {
	case errors.Is(err, io.EOF):
		return nil, fmt.Errorf("%w: record at byte %d is truncated after %d of %d bytes",
			ErrCorrupt, r.offset, n, length)
	case err != nil:
		return nil, err
	}
	if got := Checksum(header[:lengthSize], r.payload.Bytes()); got != want {
		return nil, fmt.Errorf("%w: checksum mismatch at byte %d: computed %08x, stored %08x",
			ErrCorrupt, r.offset, got, want)
	}
	r.offset += headerSize + int64(length)
	return r.payload.Bytes(), nil
}
