package store

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/memlimit"
)

func addRecords(r IdempotencyRecords, n int) IdempotencyRecords {
	for range n {
		r = r.Add(newRecord(fmt.Sprint("k", r.Next())))
	}
	return r
}

func newRecord(key string) *IdempotencyRecord {
	return &IdempotencyRecord{Key: key, Index: 7, Effects: []Effect{{Created: true, Changed: true}, {}}}
}

func recordKeys(r IdempotencyRecords) (keys []string) {
	for number, record := range r.Since(0) {
		keys = append(keys, fmt.Sprint(number, " ", record.Key))
	}
	return keys
}

func TestOldestIdempotencyRecordIsRemoved(t *testing.T) {
	const records = 80_000
	full := addRecords(IdempotencyRecords{}, records)
	if _, removed := full.Trim(10_000); len(removed) != 0 {
		t.Errorf("a large registry removes %d records, want none", len(removed))
	}
	next, removed := full.Trim(0)
	if len(removed) == 0 || removed[0].Key != "k0" || next.First() != uint64(len(removed)) || next.Next() != records {
		t.Fatalf("removed %d records, left are %d to %d; want the oldest removed", len(removed), next.First(),
			next.Next())
	}
	if free := memlimit.Idempotency.Bytes(0) - next.bytes; free < 0 || free >= removed[len(removed)-1].size() {
		t.Errorf("%d bytes of the size limit are free, want less than one record", free)
	}
	var want codec.Hash
	for number, record := range next.Since(0) {
		want.AddAll(idempotencyHash(number, record))
	}
	if want != next.Hash() {
		t.Error("the hash is wrong")
	}
	if full.First() != 0 || full.Next() != records {
		t.Error("the original has changed")
	}
}

func TestIdempotencyRecordsAreImmutable(t *testing.T) {
	base := addRecords(IdempotencyRecords{}, 300)
	want := recordKeys(base)
	one := base.Add(newRecord("one"))
	other := base.Add(newRecord("other"))
	if !slices.Equal(recordKeys(base), want) || recordKeys(one)[300] != "300 one" ||
		recordKeys(other)[300] != "300 other" {
		t.Error("the copies share a changed slot")
	}
}

func TestIdempotencyRecordRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := &IdempotencyRecord{
			Key:             rapid.StringMatching("[!-~]{1,64}").Draw(t, "key"),
			Index:           rapid.Uint64().Draw(t, "index"),
			Error:           ErrorCode(rapid.IntRange(0, len(codedErrors)-1).Draw(t, "refusal")),
			FailedOperation: rapid.IntRange(0, 511).Draw(t, "position"),
		}
		copy(want.Request[:], rapid.SliceOfN(rapid.Byte(), 16, 16).Draw(t, "request"))
		for range rapid.IntRange(0, 5).Draw(t, "operations") {
			want.Effects = append(want.Effects, rapid.Make[Effect]().Draw(t, "effect"))
		}
		got, err := decodeIdempotencyRecord(appendIdempotencyRecord(nil, want))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("(-want +got):\n%s", diff)
		}
	})
}

func FuzzDecodeIdempotencyRecord(f *testing.F) {
	f.Add(appendIdempotencyRecord(nil, &IdempotencyRecord{Key: "k1", Index: 3, Error: codeInvalid}))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := decodeIdempotencyRecord(b)
		if err != nil {
			if !errors.Is(err, codec.ErrCorrupt) {
				t.Fatal(err)
			}
			return
		}
		again, err := decodeIdempotencyRecord(appendIdempotencyRecord(nil, r))
		if err != nil || !cmp.Equal(r, again) {
			t.Fatalf("%+v became %+v, error %v; want no change", r, again, err)
		}
	})
}

func TestRegistryErrorsHaveCodes(t *testing.T) {
	for _, err := range []error{
		registry.ErrInvalid, registry.ErrServiceNotFound, registry.ErrInstanceNotFound,
		registry.ErrCheckNotFound, registry.ErrPreconditionFailed,
	} {
		if refusal := ErrorCodeOf(&operation.Error{Position: 3, Err: err}); !errors.Is(refusal.Err(), err) {
			t.Errorf("%v became %v; want no change", err, refusal.Err())
		}
	}
}
