package codec_test

import (
	"bytes"
	"slices"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/store/codec"
)

func TestFieldsAreDecodedInAnyOrder(t *testing.T) {
	var reversed []byte
	for b := codec.AppendInstance(nil, full()); len(b) > 0; {
		_, _, n := protowire.ConsumeField(b)
		reversed, b = slices.Concat(b[:n], reversed), b[n:]
	}
	want := full()
	slices.Reverse(want.Tags)
	got, err := codec.DecodeInstance(reversed)
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("error %v, decoded (-want +got):\n%s", err, diff)
	}
}

// Readers share the records of the state. The race detector reveals it if the encoder writes to one.
func TestEncodingOnlyReads(t *testing.T) {
	result := operation.Result{Instance: full(), Created: true}
	var op operation.Operation = operation.Register{Instance: *full()}
	fields := func(c *codec.Coder) {
		codec.ResultFields(c, &result)
		codec.OperationFields(c, &op)
	}
	want := codec.Append(nil, fields)
	var encoders sync.WaitGroup
	for range 16 {
		encoders.Go(func() {
			if got := codec.Append(nil, fields); !bytes.Equal(got, want) {
				t.Errorf("got %x, want %x", got, want)
			}
		})
	}
	encoders.Wait()
}

func TestPanicInDecodeDoesNotAffectLaterRecords(t *testing.T) {
	want := codec.AppendInstance(nil, full())
	func() {
		defer func() { _ = recover() }()
		_ = codec.Decode(want, func(*codec.Coder) { panic("memory fault") })
	}()
	if got := codec.AppendInstance(nil, full()); !bytes.Equal(got, want) {
		t.Errorf("got %x, want %x", got, want)
	}
}
