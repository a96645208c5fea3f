package rpc

import (
	"context"
	"errors"
	"testing"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/store/codec"
)

type message struct{ text string }

func (m *message) Fields(c *codec.Coder) { codec.String(c, 1, "text", &m.text) }

func TestCallKeepsTypesAndErrors(t *testing.T) {
	const length Method[message, uint64] = "length"
	node := testutil.Handlers{}
	length.Handle(node, func(_ context.Context, m message) (uint64, error) {
		if m.text == "" {
			return 0, fault.ErrConflict
		}
		return 1<<63 + uint64(len(m.text)), nil
	})
	if got, err := length.Call(t.Context(), node, "", message{"\xff\x00"}); err != nil || got != 1<<63+2 {
		t.Errorf("got %d, %v, want 2^63 + 2", got, err)
	}
	if _, err := length.Call(t.Context(), node, "", message{}); !errors.Is(err, fault.ErrConflict) {
		t.Errorf("got %v, want the error of the handler", err)
	}
	if _, err := node.Call(t.Context(), "", "length", []byte{0xff}); !errors.Is(err, codec.ErrCorrupt) ||
		fault.IsUnknown(err) {
		t.Errorf("an unreadable request: %v, want ErrCorrupt with a known outcome", err)
	}
	if _, err := Method[message, string](length).Call(t.Context(), node, "", message{"a"}); !fault.IsUnknown(err) {
		t.Errorf("an unreadable response: %v, want an unknown outcome, because the handler has run", err)
	}
}
