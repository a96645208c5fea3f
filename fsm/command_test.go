package fsm

import (
	"errors"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

func TestResultRoundTrip(t *testing.T) {
	m := newMachine()
	outcome := mustApply(t, m,
		entryOf(3, writeOf(registerOp("orders", "i1", "1"), registerOp("orders", "i2", "1"))))[0].outcome
	for _, want := range []any{outcome, Result{Index: 7}, Result{Index: 7, Restored: true}} {
		got, err := m.DecodeResult(m.EncodeResult(want))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("decoded (-want +got):\n%s", diff)
		}
	}
}

// newerCommand is a command that needs the next command version.
type newerCommand struct{ Write }

func (newerCommand) MinVersion() int { return CommandVersion + 1 }

// The leader refuses a forwarded command by this version.
func TestCheckCommandReturnsTheVersionOfTheCommand(t *testing.T) {
	const kind = 'n'
	m := newMachine()
	m.decoders[kind] = func([]byte) (Command, error) {
		return newerCommand{writeOf(registerOp("orders", "i1", "1"))}, nil
	}
	_, version, err := m.CheckCommand(encodeCommand(kind, nil))
	if err != nil || version != CommandVersion+1 {
		t.Errorf("got version %d and the error %v, want version %d", version, err, CommandVersion+1)
	}
}

func TestCheckCommand(t *testing.T) {
	m := newMachine()
	write := writeOf(registerOp("orders", "i1", "1"), operation.Deregister{Service: "orders", ID: "i2"})
	keys, version, err := m.CheckCommand(write.Encode())
	if err != nil || !slices.Equal(keys, write.Keys()) || version != write.MinVersion() {
		t.Errorf("a write has the keys %q and version %d, error %v; want those of the write", keys, version, err)
	}
	step := restoreStep{id: "r", kind: stepChunk, data: []byte("x")}
	if keys, _, err := m.CheckCommand(step.Encode()); err != nil || len(keys) > 0 {
		t.Errorf("a step of a restore has the keys %q, error %v; want none", keys, err)
	}
	invalid := writeOf(registerOp("orders", "i1", "1"), operation.Deregister{Service: "orders"})
	_, _, err = m.CheckCommand(invalid.Encode())
	if op, ok := errors.AsType[*operation.Error](err); !ok || op.Position != 1 || !errors.Is(err, registry.ErrInvalid) {
		t.Errorf("an invalid write is refused with %v; want ErrInvalid at position 1", err)
	}
	for name, command := range map[string][]byte{
		"nothing": nil, "two writes": append(write.Encode(), write.Encode()...),
		"a write and a step": append(write.Encode(), step.Encode()...),
	} {
		if _, _, err := m.CheckCommand(command); err == nil {
			t.Errorf("%s is accepted as a command", name)
		}
	}
}
