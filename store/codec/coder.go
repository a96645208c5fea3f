package codec

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
)

// ErrCorrupt is the error for bytes that this package did not write.
// The message says what is wrong and where.
var ErrCorrupt = errors.New("corrupt record")

// Coder encodes or decodes a record in the protobuf wire format.
// One function describes the record for both directions:
//
//	func (p *point) fields(c *codec.Coder) {
//		codec.String(c, 1, "name", &p.name)
//		codec.Number(c, 2, "height", &p.height)
//	}
//
// The numbers are stored, so they must not change or be reused. The names appear in errors. The
// function must not change the record by itself: other goroutines may read a record that is being
// encoded, and [Decode] may call the function again.
//
// Zero values are left out, except in lists.
type Coder struct {
	out []byte

	decoding bool
	outline  bool   // see [DecodeOutline]
	in       []byte // the whole record
	at       cursor
	elements int   // how many elements [List] has decoded
	err      error // the first error
}

// cursor is the position of the decoder in a message.
// All offsets count from the start of the record.
type cursor struct {
	number     protowire.Number // of the current field; 0 at the end of the message, and after an error
	wireType   protowire.Type
	varint     uint64
	start, end int // of the field's value
	limit      int // the end of the message

	strings      string // see [Coder.ShareStrings]
	stringsStart int
}

// coders avoids an allocation for each record: a coder can't be on the stack, because it is passed
// to function values.
var coders = sync.Pool{New: func() any { return new(Coder) }}

// Append appends an encoded record to b. It only reads the record.
func Append(b []byte, fields func(*Coder)) []byte {
	c := coders.Get().(*Coder)
	defer coders.Put(c)
	c.out = c.out[:0]
	fields(c)
	return append(b, c.out...)
}

// Decode decodes b into a zero record. It skips unknown fields. It can't panic or need much more
// memory than b, whatever b contains. The error is [ErrCorrupt].
func Decode(b []byte, fields func(*Coder)) error { return coders.Get().(*Coder).decode(b, fields) }

// decode is [Decode] with a coder from the pool. It puts the coder back.
func (c *Coder) decode(b []byte, fields func(*Coder)) error {
	c.decoding = true
	c.in = b
	c.decodeMessage(0, len(b), func() { fields(c) })
	err := c.err
	if err != nil && !errors.Is(err, ErrCorrupt) {
		err = fmt.Errorf("%w: %w", ErrCorrupt, err)
	}

	// The coder goes back to the pool only here, and not in a deferred call. If b is mapped from an
	// unreadable file, the decoding panics and the caller recovers. The coder has not been reset
	// then, so it must not be used again.
	*c = Coder{out: c.out}
	coders.Put(c)
	return err
}

// ShareStrings makes the decoder copy the rest of the current message once for all its strings,
// instead of each string by itself. That is faster, but each string keeps the whole copy in memory.
func (c *Coder) ShareStrings() {
	if c.at.number != 0 && c.at.strings == "" {
		c.at.strings = string(c.in[c.at.start:c.at.limit])
		c.at.stringsStart = c.at.start
	}
}

// decodeMessage calls fields until the message is used up. One call is enough if the message has
// only known fields, in the order of the description.
func (c *Coder) decodeMessage(start, limit int, fields func()) {
	c.at.end = start
	c.at.limit = limit
	c.next()
	fields()
	for c.at.number != 0 {
		before := c.at.end
		fields()
		if c.at.end == before { // The field is unknown, or was the last one.
			c.next()
		}
	}
}

// next moves to the next field of the message.
func (c *Coder) next() {
	at := &c.at
	at.number = 0
	if at.end == at.limit || c.err != nil {
		return
	}
	number, wireType, n := protowire.ConsumeTag(c.in[at.end:at.limit])
	if n < 0 {
		c.fail(fmt.Errorf("byte %d: %s field tag", at.end, describe(n)))
		return
	}

	start := at.end + n
	var value []byte
	switch rest := c.in[start:at.limit]; wireType {
	case protowire.VarintType:
		at.varint, n = protowire.ConsumeVarint(rest)
	case protowire.BytesType:
		value, n = protowire.ConsumeBytes(rest)
	default:
		n = protowire.ConsumeFieldValue(number, wireType, rest)
	}
	if n < 0 {
		c.fail(fmt.Errorf("byte %d: value of field %d is %s", start, number, describe(n)))
		return
	}

	at.number = number
	at.wireType = wireType
	at.start = start
	at.end = start + n
	if wireType == protowire.BytesType {
		at.start = at.end - len(value)
	}
}

// describe explains a negative length from protowire.
func describe(n int) string {
	if errors.Is(protowire.ParseError(n), io.ErrUnexpectedEOF) {
		return "truncated"
	}
	return "malformed"
}

// fail ends the decoding.
func (c *Coder) fail(err error) {
	if c.err == nil {
		c.err = err
		c.at.number = 0
	}
}

// failField ends the decoding because of the current field.
func (c *Coder) failField(name, format string, args ...any) {
	c.fail(fmt.Errorf("field %s: byte %d: %s", name, c.at.start, fmt.Sprintf(format, args...)))
}

// reads reports whether the decoder is at the field with this number. If that field has another
// wire type, the decoding fails.
func (c *Coder) reads(number protowire.Number, name string, wireType protowire.Type) bool {
	return c.at.number == number && c.checkType(name, wireType)
}

func (c *Coder) checkType(name string, wireType protowire.Type) bool {
	if c.at.wireType != wireType {
		c.failField(name, "got wire type %d, expected %d", c.at.wireType, wireType)
	}
	return c.err == nil
}

// value returns the bytes of the current field.
func (c *Coder) value() []byte { return c.in[c.at.start:c.at.end] }

func (c *Coder) text() string {
	if at := &c.at; at.strings != "" {
		return at.strings[at.start-at.stringsStart : at.end-at.stringsStart]
	}
	return string(c.value())
}

// write appends the tag of a field, and its value or its length.
func (c *Coder) write(number protowire.Number, wireType protowire.Type, n uint64) {
	c.out = binary.AppendUvarint(binary.AppendUvarint(c.out, protowire.EncodeTag(number, wireType)), n)
}

func writeBytes[T ~string | ~[]byte](c *Coder, number protowire.Number, value T) {
	c.write(number, protowire.BytesType, uint64(len(value)))
	c.out = append(c.out, value...)
}

// writeMessage appends a message, even an empty one, and returns the length of its content.
func (c *Coder) writeMessage(number protowire.Number, fields func()) int {
	c.write(number, protowire.BytesType, 0) // Most lengths fit into this one byte.
	start := len(c.out)
	fields()
	length := len(c.out) - start
	if size := protowire.SizeVarint(uint64(length)); size > 1 {
		c.out = slices.Insert(c.out, start, make([]byte, size-1)...)
	}
	binary.PutUvarint(c.out[start-1:], uint64(length))
	return length
}

// readMessage decodes the current field as a message, and moves to the next field.
func (c *Coder) readMessage(name string, fields func()) {
	outer := c.at
	c.decodeMessage(outer.start, outer.end, fields)
	if c.err != nil {
		c.err = fmt.Errorf("field %s: %w", name, c.err)
	}
	c.at = outer
	c.next()
}
