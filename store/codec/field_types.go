package codec

import (
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// Number describes a field with a number.
func Number[T ~int | ~int64 | ~uint64 | ~uint8](c *Coder, number protowire.Number, name string, n *T) {
	switch {
	case !c.decoding && *n != 0:
		c.write(number, protowire.VarintType, uint64(*n))
	case c.reads(number, name, protowire.VarintType):
		*n = T(c.at.varint)
		if uint64(*n) != c.at.varint {
			c.failField(name, "%d is out of range", int64(c.at.varint))
		}
		c.next()
	}
}

// Enum describes a field with a number that must be below a limit.
func Enum[T ~uint8 | ~uint64](c *Coder, number protowire.Number, name string, n *T, limit T) {
	if c.reads(number, name, protowire.VarintType) && c.at.varint >= uint64(limit) {
		c.failField(name, "unknown value %d", c.at.varint)
	}
	Number(c, number, name, n)
}

// Bool describes a field with a bool.
func Bool(c *Coder, number protowire.Number, name string, yes *bool) {
	switch {
	case !c.decoding && *yes:
		c.write(number, protowire.VarintType, 1)
	case c.reads(number, name, protowire.VarintType):
		*yes = c.at.varint != 0
		c.next()
	}
}

// String describes a field with a string.
func String[T ~string](c *Coder, number protowire.Number, name string, text *T) {
	switch {
	case !c.decoding && *text != "":
		writeBytes(c, number, *text)
	case c.reads(number, name, protowire.BytesType):
		*text = T(c.text())
		c.next()
	}
}

// Strings describes a list with a field for each string.
func Strings(c *Coder, number protowire.Number, name string, list *[]string) {
	if !c.decoding {
		for _, text := range *list {
			writeBytes(c, number, text)
		}
	}
	for c.reads(number, name, protowire.BytesType) {
		if !c.outline {
			*list = append(*list, c.text())
		}
		c.next()
	}
}

// Bytes describes a field with bytes. Decoded bytes are a part of the input of [Decode].
func Bytes(c *Coder, number protowire.Number, name string, b *[]byte) {
	switch {
	case !c.decoding && len(*b) > 0:
		writeBytes(c, number, *b)
	case c.reads(number, name, protowire.BytesType):
		*b = c.value()
		c.next()
	}
}

// Array describes a field with exactly len(b) bytes. It is never left out.
func Array(c *Coder, number protowire.Number, name string, b []byte) {
	switch {
	case !c.decoding:
		writeBytes(c, number, b)
	case c.reads(number, name, protowire.BytesType):
		if len(c.value()) != len(b) {
			c.failField(name, "value is %d bytes long, expected %d", len(c.value()), len(b))
		}
		copy(b, c.value())
		c.next()
	}
}

// DecodeEach describes a list that the caller encodes and decodes by itself.
// The elements are parts of the input of [Decode].
func DecodeEach(c *Coder, number protowire.Number, name string, decode func(element []byte) error) {
	for c.reads(number, name, protowire.BytesType) {
		if err := decode(c.value()); err != nil {
			c.fail(err)
		}
		c.next()
	}
}

// message describes a field that has fields of its own.
// It is left out if all its fields are left out.
func message(c *Coder, number protowire.Number, name string, fields func()) {
	switch {
	case !c.decoding:
		if start := len(c.out); c.writeMessage(number, fields) == 0 {
			c.out = c.out[:start]
		}
	case c.reads(number, name, protowire.BytesType):
		c.readMessage(name, fields)
	}
}

// Optional describes a message that is left out only if it is nil.
func Optional[T any](c *Coder, number protowire.Number, name string, p **T, fields func(*T)) {
	switch {
	case !c.decoding && *p != nil:
		c.writeMessage(number, func() { fields(*p) })
	case c.reads(number, name, protowire.BytesType):
		*p = new(T)
		c.readMessage(name, func() { fields(*p) })
	}
}

// maxElements limits the elements in all lists of a record, because two bytes can become a struct
// of hundreds of bytes. The largest valid write has fewer than 9,000 elements.
const maxElements = 1 << 16

// List describes a list with a message for each element.
func List[T any](c *Coder, number protowire.Number, name string, list *[]T, fields func(*T)) {
	if !c.decoding {
		for n := range *list {
			c.writeMessage(number, func() { fields(&(*list)[n]) })
		}
	}
	for c.reads(number, name, protowire.BytesType) {
		c.elements++
		if c.elements > maxElements {
			c.failField(name, "record has more than %d elements", maxElements)
			return
		}
		*list = append(*list, *new(T))
		c.readMessage(name, func() { fields(&(*list)[len(*list)-1]) })
	}
}

// pairs describes a map with a message for each pair, sorted by key.
func pairs(c *Coder, number protowire.Number, name string, m *map[string]string) {
	var key, value string
	pair := func() {
		String(c, 1, "key", &key)
		String(c, 2, "value", &value)
	}
	if !c.decoding && len(*m) > 0 {
		keys := make([]string, 0, 16) // on the stack
		for key := range *m {
			keys = append(keys, key)
		}
		slices.Sort(keys)
		for _, key = range keys {
			value = (*m)[key]
			c.writeMessage(number, pair)
		}
	}
	for c.reads(number, name, protowire.BytesType) {
		key, value = "", ""
		c.readMessage(name, pair)
		if c.outline {
			continue
		}
		if *m == nil {
			*m = map[string]string{}
		}
		(*m)[key] = value
	}
}
