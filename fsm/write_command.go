package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/codec"
)

const kindWrite = 'W'

// Write is a request to change the state. Either all of its operations are applied or none.
type Write struct {
	// Key is an idempotency key. A write with a key that was used before is not applied again, and
	// gets the same result. A write without a key never counts as a repetition.
	Key string

	// Term makes the write valid in one term only, for decisions of a leader that may be outdated
	// in the next term. 0 means any term.
	Term uint64

	// By is the client that requested the write, for the history.
	// It is zero for decisions of the registry itself.
	By codec.Client

	Operations []operation.Operation
}

// Encode returns the write as a command for the log.
func (w Write) Encode() []byte { return encodeCommand(kindWrite, w.payload()) }

// MinVersion implements [Command].
func (w Write) MinVersion() int {
	version := 1
	for _, op := range w.Operations {
		if register, ok := op.(operation.Register); ok {
			version = max(version, minVersionOf(&register.Instance))
			if register.HasReport() {
				version = max(version, 2)
			}
		}
	}
	return version
}

// minVersionOf returns the lowest command version in which an instance is valid. An older node
// could not load a snapshot that contains the instance.
func minVersionOf(i *registry.Instance) int {
	if slices.ContainsFunc(i.Checks, func(c registry.Check) bool { return c.Timeout > c.Interval }) {
		return 2
	}
	return 1
}

// Keys names the instances that the write changes. Two writes with a common key need different log
// entries: they would have the same index, and a client could not tell the two versions of an
// instance apart with If-Match. A write to the record of a host has no keys, because it also
// changes the instances on the host.
func (w Write) Keys() []string {
	keys := make([]string, len(w.Operations))
	for i, op := range w.Operations {
		service, id := op.Target()
		if service == registry.HostService {
			return nil
		}
		keys[i] = service + "\x00" + id
	}
	return keys
}

// Idempotent reports whether the write has an idempotency key.
func (w Write) Idempotent() bool { return w.Key != "" }

// maxKeyBytes limits [Write.Key]. That is enough for the key of a client together with the name of
// its token.
const maxKeyBytes = 256

func validateKey(key string) error {
	if len(key) > maxKeyBytes {
		return &registry.InvalidError{Field: "key", Reason: fmt.Sprintf("must be at most %d bytes long", maxKeyBytes)}
	}
	return nil
}

// Validate validates all fields that the state stores.
// If the write has several operations and one is invalid, the error is an [operation.Error].
func (w Write) Validate() error {
	if count := len(w.Operations); count == 0 || count > api.MaxOperations {
		reason := fmt.Sprintf("must have 1 to %d elements, not %d", api.MaxOperations, count)
		return &registry.InvalidError{Field: "operations", Reason: reason}
	}
	for n, op := range w.Operations {
		if err := op.Validate(); err != nil {
			return operation.ErrorAt(n, w.Operations, err)
		}
	}
	if err := validateKey(w.Key); err != nil {
		return err
	}
	if err := catalog.ValidateTargets(w.Operations); err != nil {
		return err
	}
	return w.By.Validate()
}

var errStaleTerm = fmt.Errorf("%w: the Raft term changed after this write was prepared", fault.ErrNoLeader)

func (w Write) apply(t *txn) (Result, error) {
	if w.Term != 0 && w.Term != t.entry.term {
		return Result{}, errStaleTerm
	}
	if record := t.machine.records[w.Key]; record != nil {
		return t.repeat(record, w)
	}

	t.registry.SetClient(cmp.Or(w.By.TokenID, w.By.Name, w.By.Address))
	results, err := t.registry.Apply(t.entry.index, w.Operations...)
	if w.Key != "" {
		t.remember(w.Key, requestHash(w), results, err)
	}
	t.trimRecords()
	t.followChanges(w.By)
	return Result{Results: results}, err
}

func (w *Write) fields(c *codec.Coder) {
	codec.Sender(c, 1, "by", &w.By)
	codec.List(c, 2, "operations", &w.Operations, func(op *operation.Operation) { codec.OperationFields(c, op) })
	codec.String(c, 3, "key", &w.Key)
	codec.Number(c, 4, "term", &w.Term)
}

func (w Write) payload() []byte { return codec.Append(nil, w.fields) }

func decodeWrite(b []byte) (Command, error) {
	var w Write
	err := codec.Decode(b, w.fields)
	return w, err
}
