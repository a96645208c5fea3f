package catalog_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/store/catalog"
)

func TestEncodedIsKeptUntilServiceChanges(t *testing.T) {
	s := stateAfter(t, sample.Register(sample.Named("a", "1")), sample.Register(sample.Named("b", "1")))
	calls := 0
	want := func(calledBefore int) {
		t.Helper()
		for range 3 {
			e, _ := s.Service("a").Encoded(func() (*catalog.Encoding, error) {
				calls++
				return &catalog.Encoding{Data: []byte("a")}, nil
			})
			got := string(e.Data)
			if got != "a" || calls != calledBefore {
				t.Errorf("got %q after %d calls, want %d", got, calls, calledBefore)
			}
		}
	}
	want(1)
	s, _ = apply(t, s, sample.Register(sample.Named("b", "2")))
	want(1)
	s, _ = apply(t, s, sample.Register(sample.Named("a", "2")))
	want(2)
}

func TestEncodedAsIsCalledOnceForEachKey(t *testing.T) {
	s := stateAfter(t, sample.Register(sample.Named("a", "1")))
	var calls atomic.Int32
	var readers sync.Map // keep the encodings
	check := func(s *catalog.State, key catalog.EncodingKey) {
		e, _ := s.Service("a").EncodedAs(key, func() ([]byte, error) {
			calls.Add(1)
			return fmt.Append(nil, "a", key), nil
		})
		readers.Store(e, true)
		got := string(e.Data)
		if want := fmt.Sprint("a", key); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	var wg sync.WaitGroup
	for n := range 100 {
		wg.Go(func() { check(s, catalog.EncodingKey{Kind: "delta", From: uint64(n % 3), Query: [32]byte{1}}) })
	}
	wg.Wait()
	if calls.Load() != 3 {
		t.Errorf("got %d calls for 3 keys; want 3", calls.Load())
	}
	check(s, catalog.EncodingKey{Kind: "snapshot", From: 1, Query: [32]byte{1}})
	check(s, catalog.EncodingKey{Kind: "delta", From: 1})
	next, _ := apply(t, s, sample.Register(sample.Named("a", "2")))
	check(next, catalog.EncodingKey{Kind: "delta", From: 1, Query: [32]byte{1}})
	if calls.Load() != 6 {
		t.Errorf("got %d calls for 6 keys; want 6", calls.Load())
	}
}

func TestEncodingIsKeptOnlyWhileAReaderHasIt(t *testing.T) {
	service, calls := stateAfter(t, sample.Register(sample.Named("a", "1"))).Service("a"), 0
	get := func() *catalog.Encoding {
		e, _ := service.EncodedAs(catalog.EncodingKey{}, func() ([]byte, error) {
			calls++
			return make([]byte, 1<<20), nil
		})
		return e
	}
	held := get()
	runtime.GC()
	if get() != held || calls != 1 {
		t.Errorf("encoded %d times while a reader had the result; want once", calls)
	}
	runtime.GC()
	if get(); calls != 2 {
		t.Error("the service has kept an encoding without a reader")
	}
}

func TestFailedEncodingIsNotShared(t *testing.T) {
	service := stateAfter(t, sample.Register(sample.Named("a", "1"))).Service("a")
	canceled := func() ([]byte, error) { return []byte("half"), context.Canceled }
	if _, err := service.EncodedAs(catalog.EncodingKey{}, canceled); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the error of the encoding", err)
	}
	e, err := service.EncodedAs(catalog.EncodingKey{}, func() ([]byte, error) { return []byte("whole"), nil })
	if err != nil || string(e.Data) != "whole" {
		t.Errorf("the next reader got %v, %v; want its own result", e, err)
	}
}

func TestVersionsOfTheStateShareNoEncoding(t *testing.T) {
	s := stateAfter(t, sample.Register(sample.Named("a", "1")))
	get := func(s *catalog.State) *catalog.Encoding {
		e, _ := s.EncodedAs(catalog.EncodingKey{}, func() ([]byte, error) { return []byte("list"), nil })
		return e
	}
	held := get(s)
	if get(s) != held {
		t.Error("one state has two encodings with the same key; want one")
	}
	if get(s.Txn().Commit()) == held {
		t.Error("the next state has the encoding of the previous one; want its own, although its index is the same")
	}
}
