package fsm

import (
	"crypto/sha256"
	"errors"
	"fmt"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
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

// once calls change, unless the idempotency key was used before. Then it returns the index and the
// error of the first use. content is the command without its key and its client.
func (t *txn) once(key string, content Command, change func() error) (Result, error) {
	request := hashRequest(content.Encode())
	if record := t.machine.records[key]; record != nil {
		if record.Request != request {
			return Result{}, errKeyReused(record)
		}
		return Result{Index: record.Index}, recordedError(record)
	}
	err := change()
	if key != "" {
		t.remember(key, request, nil, err)
		t.trimRecords()
	}
	return Result{}, err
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

// trimRecords keeps the idempotency records within their size limit, which shrinks with the
// registry.
func (t *txn) trimRecords() {
	records, removed := t.state.Idempotency().Trim(t.registry.Len())
	if len(removed) > 0 { // Set allocates memory, so it is called only after a change.
		store.Set(&t.state, records)
	}
	for _, record := range removed {
		delete(t.machine.records, record.Key)
	}
}

// repeat answers a write whose idempotency key was used before, with the result of the first write.
// The instances in that result may have a newer status and newer indexes than the first response
// had.
func (t *txn) repeat(record *store.IdempotencyRecord, w Write) (Result, error) {
	if record.Request != requestHash(w) {
		return Result{}, errKeyReused(record)
	}

	result := Result{Index: record.Index}
	if record.Error != 0 {
		return result, operation.ErrorAt(record.FailedOperation, w.Operations, recordedError(record))
	}
	for i, op := range w.Operations {
		result.Results = append(result.Results, operation.Result{
			Instance: t.resultInstance(op, record.Index),
			Created:  record.Effects[i].Created,
			Changed:  record.Effects[i].Changed,
		})
	}
	return result, nil
}

func errKeyReused(record *store.IdempotencyRecord) error {
	return fmt.Errorf("%w: idempotency key %q was already used for a different write at index %d; "+
		"use a new key for each write",
		fault.ErrConflict, record.Key, record.Index)
}

// recordedError returns the error of the first write with a key, or nil.
func recordedError(record *store.IdempotencyRecord) error {
	if record.Error == 0 {
		return nil
	}
	return fmt.Errorf("%w; the original write with idempotency key %q was rejected at index %d",
		record.Error.Err(), record.Key, record.Index)
}

// resultInstance returns the current version of the instance that an operation at an earlier index
// has changed. If the instance was deregistered or changed by a client since, resultInstance
// returns what the operation alone tells about it, without times.
func (t *txn) resultInstance(op operation.Operation, index uint64) *registry.Instance {
	service, id := op.Target()
	current := t.registry.Instance(service, id)
	register, registers := op.(operation.Register)
	if !registers {
		if current == nil {
			return &registry.Instance{Service: service, ID: id}
		}
		return current
	}
	if current != nil && codec.Digest(current) == codec.Digest(&register.Instance) {
		return current
	}

	// The registration is gone or was replaced. Apply it to an empty state to get the instance that
	// it describes.
	register.If = operation.Precondition{}
	results, err := catalog.NewState().Txn().Apply(index, register)
	if err != nil {
		return &register.Instance
	}
	return results[0].Instance
}

// requestHash identifies the content of a write. It leaves out the client, because a client that
// sends the write again may have another address.
func requestHash(w Write) store.RequestHash {
	w.Key = ""
	w.By = codec.Client{}
	return hashRequest(w.payload())
}

func hashRequest(encoded []byte) store.RequestHash {
	sum := sha256.Sum256(encoded)
	return store.RequestHash(sum[:])
}
