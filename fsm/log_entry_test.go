package fsm

import (
	"bytes"
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/registry/operation"
)

func TestEntryRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := logEntry{
			proposedAt: rapid.Int64().Draw(t, "time"),
			leader:     rapid.String().Draw(t, "leader"),
			version:    1,
		}
		var encoded [][]byte
		for range rapid.IntRange(1, 5).Draw(t, "writes") {
			w := Write{
				Key:  rapid.SampledFrom([]string{"", "k1", "k2"}).Draw(t, "key"),
				Term: rapid.SampledFrom([]uint64{0, 7}).Draw(t, "term"),
			}
			for range rapid.IntRange(1, 3).Draw(t, "operations") {
				w.Operations = append(w.Operations, drawOperation(t))
			}
			want.commands = append(want.commands, w)
			encoded = append(encoded, w.Encode())
		}
		got, err := decodeEntry(want.encode(encoded))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(&want, got, cmp.AllowUnexported(logEntry{})); diff != "" {
			t.Fatalf("(-want +got):\n%s", diff)
		}
	})
}

func TestDecodeEntryDetectsFlippedBits(t *testing.T) {
	whole := entryOf(
		1,
		writeOf(registerOp("orders", "i1", "1")),
		writeOf(operation.Deregister{Service: "orders", ID: "i2"}),
	).Data
	for at := range whole {
		for bit := range 8 {
			flipped := bytes.Clone(whole)
			flipped[at] ^= 1 << bit
			if _, err := decodeEntry(flipped); !errors.Is(err, errUnreadable) {
				t.Fatalf("bit %d of byte %d flipped: error %v; want errUnreadable", bit, at, err)
			}
		}
		if _, err := decodeEntry(whole[:at]); !errors.Is(err, errUnreadable) {
			t.Fatalf("cut to %d bytes: error %v; want errUnreadable", at, err)
		}
	}
}
