package fsm

import (
	"crypto/sha256"
	"errors"
	"fmt"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/operation"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/codec"
)

func recordsByKey(records store.IdempotencyRecords) map[string]*store.IdempotencyRecord {
	byKey := map[string]*store.IdempotencyRecord{}
	for _, record := range records.Since(0) {
		byKey[record.Key] = record
	}
	return byKey
}

// remember keeps the result of a write with an idempotency key.
func (t *txn) remember(key string, request store.RequestHash, results []operation.Result, err error) {
	record := &store.IdempotencyRecord{Key: key, Request: request, Index: t.entry.index}
	if err != nil {
		record.Error = store.ErrorCodeOf(err)
		if op, ok := errors.AsType[*operation.Error](err); ok {
			record.FailedOperation = op.Position
		}
	}
	for _, result := range results {
		record.Effects = append(record.Effects, store.Effect{Created: result.Created, Changed: result.Changed})
	}
	store.Set(&t.state, t.state.Idempotency().Add(record))
	t.machine.records[key] = record
}

// trimRecords keeps the idempotency records within their size limit, which shrinks with the registry.
func (t *txn) trimRecords() {
	records, removed := t.state.Idempotency().Trim(t.registry.Len())
	if len(removed) > 0 { // Set allocates memory.
		store.Set(&t.state, records)
	}
	for _, record := range removed {
		delete(t.machine.records, record.Key)
	}
}

// repeat returns the result of the first write with an idempotency key to another write with the same key. The status
// and the indexes of an instance in the result may be newer than they were.
func (t *txn) repeat(record *store.IdempotencyRecord, w Write) (Result, error) {
	switch {
	case record.Request != requestHash(w):
		return Result{}, errKeyReused(record)
	case record.Error != 0:
		return Result{Index: record.Index}, operation.ErrorAt(record.FailedOperation, w.Operations, refusalOf(record))
	}
	result := Result{Index: record.Index}
	for i, op := range w.Operations {
		result.Results = append(result.Results, operation.Result{
			Instance: t.resultInstance(op, record.Index), Created: record.Effects[i].Created, Changed: record.Effects[i].Changed,
		})
	}
	return result, nil
}

func errKeyReused(record *store.IdempotencyRecord) error {
	return fmt.Errorf("%w: the idempotency key %q was used for another write at index %d; use a new key for each write",
		fault.ErrConflict, record.Key, record.Index)
}

// refusalOf returns the error of the first write with a key, or nil.
func refusalOf(record *store.IdempotencyRecord) error {
	if record.Error == 0 {
		return nil
	}
	return fmt.Errorf("%w; this write with the idempotency key %q was refused at index %d", record.Error.Err(), record.Key, record.Index)
}

// resultInstance returns the current version of the instance that an operation at an earlier index has changed. If the
// instance was deregistered or changed by a client since, resultInstance returns what the operation alone tells about
// it, without times.
func (t *txn) resultInstance(op operation.Operation, index uint64) *registry.Instance {
	service, id := op.Target()
	current := t.registry.Instance(service, id)
	register, registers := op.(operation.Register)
	switch {
	case registers && (current == nil || codec.Digest(current) != codec.Digest(&register.Instance)):
		register.If = operation.Precondition{}
		results, err := catalog.NewState().Txn().Apply(index, register)
		if err == nil {
			return results[0].Instance
		}
		return &register.Instance
	case current == nil:
		return &registry.Instance{Service: service, ID: id}
	}
	return current
}

// requestHash identifies the content of a write. A client that sends it again may have another address.
func requestHash(w Write) store.RequestHash {
	w.Key, w.By = "", codec.Client{}
	return hashRequest(w.payload())
}

func hashRequest(encoded []byte) store.RequestHash {
	sum := sha256.Sum256(encoded)
	return store.RequestHash(sum[:])
}
