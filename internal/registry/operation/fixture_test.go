package operation_test

import (
	"testing"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/store/catalog"
)

// apply applies an operation at the next index.
func apply(t testing.TB, s *catalog.State, op operation.Operation) (*catalog.State, operation.Result) {
	t.Helper()
	txn := s.Txn()
	results, err := txn.Apply(s.Index()+1, op)
	if err != nil {
		t.Fatalf("%T: %v", op, err)
	}
	return txn.Commit(), results[0]
}

// stateAfter applies operations to an empty state, at the indexes from 1 on.
func stateAfter(t testing.TB, ops ...operation.Operation) *catalog.State {
	t.Helper()
	s := catalog.NewState()
	for _, op := range ops {
		s, _ = apply(t, s, op)
	}
	return s
}
