package codec

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// ErrCorrupt is the error for bytes that this package did not write. The message says what is wrong and where.
var ErrCorrupt = errors.New("corrupt record")

func corrupt(err error) error {
	if err == nil || errors.Is(err, ErrCorrupt) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrCorrupt, err)
}

// Field is a field of a message in the protobuf wire format.
type Field struct {
	Number protowire.Number
	Varint uint64 // the value of a number or a bool
	Bytes  []byte // the value of a text or a message

	wireType protowire.Type
	offset   int    // of the value in the record
	record   string // a copy of the whole record, of which all decoded texts are parts
}

// EachField calls visit for each field of a message, until visit returns an error. The fields have no more than a number and
// a value.
func EachField(b []byte, visit func(Field) error) error {
	return corrupt(message{bytes: b}.each(visit))
}

// message is an encoded message, which may be a part of a record.
type message struct {
	bytes  []byte
	offset int
	record string
}

// Decode is like [EachField], but the fields can be passed to [DecodeText]. It copies the record once for all its texts.
func Decode(record []byte, visit func(Field) error) error {
	return corrupt(message{bytes: record, record: string(record)}.each(visit))
}

func (m message) each(visit func(Field) error) error {
	for rest := m.bytes; len(rest) > 0; {
		offset := m.offset + len(m.bytes) - len(rest)
		number, wireType, n := protowire.ConsumeTag(rest)
		if n < 0 {
			return fmt.Errorf("byte %d: the start of a field is %s", offset, describe(n))
		}
		rest, offset = rest[n:], offset+n
		size := protowire.ConsumeFieldValue(number, wireType, rest)
		if size < 0 {
			return fmt.Errorf("byte %d: the value of field %d is %s", offset, number, describe(size))
		}
		f := Field{Number: number, wireType: wireType, offset: offset, record: m.record}
		switch wireType {
		case protowire.VarintType:
			f.Varint, _ = protowire.ConsumeVarint(rest)
		case protowire.BytesType:
			f.Bytes, _ = protowire.ConsumeBytes(rest)
			f.offset += size - len(f.Bytes)
		}
		if err := visit(f); err != nil {
			return err
		}
		rest = rest[size:]
	}
	return nil
}

// describe explains a negative length from protowire.
func describe(n int) string {
	if errors.Is(protowire.ParseError(n), io.ErrUnexpectedEOF) {
		return "cut off"
	}
	return "malformed"
}

// Check returns an error if the field has another wire type than it should.
func (f Field) Check(name string, wireType protowire.Type) error {
	if f.wireType != wireType {
		return fmt.Errorf("%s: byte %d: the value has wire type %d instead of %d", name, f.offset, f.wireType, wireType)
	}
	return nil
}

// Message calls visit for each field of the message in f. The name of f appears in errors.
func (f Field) Message(name string, visit func(Field) error) error {
	if err := f.Check(name, protowire.BytesType); err != nil {
		return err
	}
	if err := (message{bytes: f.Bytes, offset: f.offset, record: f.record}).each(visit); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

func (f Field) bool(name string, into *bool) error {
	*into = f.Varint != 0
	return f.Check(name, protowire.VarintType)
}

// DecodeText decodes a field of [Decode]. The text shares memory with the other texts of the record.
func DecodeText[T ~string](f Field, name string, into *T) error {
	*into = T(f.record[f.offset : f.offset+len(f.Bytes)])
	return f.Check(name, protowire.BytesType)
}

func decodeTexts(f Field, name string, into *[]string) error {
	var text string
	err := DecodeText(f, name, &text)
	*into = append(*into, text)
	return err
}

// DecodeNumber decodes a number that must fit into T.
func DecodeNumber[T ~int | ~int64 | ~uint64](f Field, name string, into *T) error {
	*into = T(f.Varint)
	if uint64(*into) != f.Varint { // An int may have 32 bits.
		return fmt.Errorf("%s: byte %d: %d is out of range", name, f.offset, int64(f.Varint))
	}
	return f.Check(name, protowire.VarintType)
}

// DecodeEnum decodes a number that must be below a limit.
func DecodeEnum[T ~uint8 | ~uint64](f Field, name string, into *T, limit int) error {
	if f.Varint >= uint64(limit) {
		return fmt.Errorf("%s: byte %d: the value %d is unknown", name, f.offset, f.Varint)
	}
	*into = T(f.Varint)
	return f.Check(name, protowire.VarintType)
}

// decodePair adds a pair to a map.
func decodePair(f Field, name string, pairs *map[string]string) error {
	var key, value string
	err := f.Message(name, func(f Field) error {
		switch f.Number {
		case pairKey:
			return DecodeText(f, "key", &key)
		case pairValue:
			return DecodeText(f, "value", &value)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if *pairs == nil {
		*pairs = map[string]string{}
	}
	(*pairs)[key] = value
	return nil
}

// AppendText appends a field, unless the text is empty.
func AppendText[T ~string](b []byte, number protowire.Number, text T) []byte {
	if text == "" {
		return b
	}
	return protowire.AppendString(protowire.AppendTag(b, number, protowire.BytesType), string(text))
}

// appendTexts appends one field for each text, even for an empty one.
func appendTexts(b []byte, number protowire.Number, texts []string) []byte {
	for _, text := range texts {
		b = protowire.AppendString(protowire.AppendTag(b, number, protowire.BytesType), text)
	}
	return b
}

// AppendNumber appends a field, unless n is zero.
func AppendNumber[T ~int | ~int64 | ~uint64 | ~uint8](b []byte, number protowire.Number, n T) []byte {
	if n == 0 {
		return b
	}
	return protowire.AppendVarint(protowire.AppendTag(b, number, protowire.VarintType), uint64(n))
}

func appendBool(b []byte, number protowire.Number, yes bool) []byte {
	if !yes {
		return b
	}
	return AppendNumber(b, number, 1)
}

const (
	pairKey   protowire.Number = 1
	pairValue protowire.Number = 2
)

// appendPairs appends one field for each pair, sorted by key.
func appendPairs(b []byte, number protowire.Number, pairs map[string]string) []byte {
	if len(pairs) == 0 {
		return b
	}
	keys := make([]string, 0, 16) // on the stack
	for key := range pairs {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	for _, key := range keys {
		start := len(b)
		b = AppendText(b, pairKey, key)
		b = EndMessage(AppendText(b, pairValue, pairs[key]), start, number)
	}
	return b
}

// EndMessage makes the bytes from start on a message: it inserts the tag and the length before them. To move a short message
// by a few bytes is faster than to encode it in another buffer. With a callback for the content, b would escape to the heap.
func EndMessage(b []byte, start int, number protowire.Number) []byte {
	var prefix [2 * binary.MaxVarintLen64]byte
	p := protowire.AppendTag(prefix[:0], number, protowire.BytesType)
	p = protowire.AppendVarint(p, uint64(len(b)-start))
	return slices.Insert(b, start, p...)
}
