package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/span"
	"github.com/musterhq/muster/registry"
)

// writeTimeout is how long a write may take. It includes an election, for which a write waits up to
// 7 s.
const writeTimeout = 15 * time.Second

// WriteRequest is a request to change instances. Either all of its operations are applied or none.
type WriteRequest struct {
	Operations []operation.Operation // 1 to [api.MaxOperations], each on a different instance

	// Key is an idempotency key, or "". A write with a key that the caller has used before is not
	// applied again, and gets the same result.
	Key string

	// Drain is how long to wait after the write until the acknowledging watches of the service, on
	// all nodes, have the change. It needs a single operation, and is at most [api.MaxDrain]. 0
	// means no wait.
	Drain time.Duration

	// fromEdit allows changes to the records of hosts, whose permissions were checked before. The
	// node also chooses the key, so it can retry the write after an election.
	fromEdit bool
}

// WriteResult is the result of a [WriteRequest].
type WriteResult struct {
	Index   uint64             // of the log entry
	Results []operation.Result // one for each operation, in order
	Drain   *api.DrainResult   // if a drain was requested
}

// Write applies the defaults to a write, validates it and commits it through the leader. It returns
// when a majority has stored the write, or after 15 s. A single report without a key that changes
// nothing about a TTL check is a heartbeat, and is not written.
//
// After an error the write was not applied, unless [fault.IsUnknown] reports true. If the state has
// refused the write, [fault.IndexOf] returns the index of that decision. The error of one among
// several operations is an [operation.Error].
func (n *Node) Write(ctx context.Context, caller Caller, r WriteRequest) (WriteResult, error) {
	r.Operations = slices.Clone(r.Operations)
	for i, op := range r.Operations {
		r.Operations[i] = operation.Normalize(op)
	}
	write := fsm.Write{Key: caller.ownKey(r.Key), By: caller.client(), Operations: r.Operations}

	if err := n.authorizeWrite(caller, r); err != nil {
		return WriteResult{}, err
	}
	if err := r.validate(); err != nil {
		return WriteResult{}, err
	}
	if err := write.Validate(); err != nil {
		return WriteResult{}, err
	}
	if err := n.usable(); err != nil {
		return WriteResult{}, err
	}
	if err := n.confirmToken(ctx, caller); err != nil {
		return WriteResult{}, err
	}
	if err := n.admitChecks(ctx, r.Operations...); err != nil {
		return WriteResult{}, err
	}

	if result, renewed, err := n.renewCheck(ctx, caller, write); renewed || err != nil {
		return result, err
	}
	if r.fromEdit {
		write.Key = rand.Text()
	}
	committed, err := n.commit(ctx, caller, write)
	if err != nil {
		return WriteResult{}, err
	}
	result := WriteResult{Index: committed.Index, Results: committed.Results}
	if len(result.Results) != len(r.Operations) {
		return WriteResult{}, fault.Unknown(fmt.Errorf("leader returned %d results for %d operations",
			len(result.Results), len(r.Operations)))
	}

	if r.Drain > 0 {
		service, _ := write.Operations[0].Target()
		result.Drain = n.drain(ctx, []string{service}, result.Index, r.Drain)
	}
	return result, nil
}

// ownKey keeps the idempotency keys of different callers apart.
func (c Caller) ownKey(key string) string {
	if owner := c.owner(); key != "" && owner != "" {
		return key + " @" + owner // A key has no spaces, so no other caller can send this one.
	}
	return key
}

// drain waits until the acknowledging watches of some services have acknowledged an index.
func (n *Node) drain(ctx context.Context, services []string, index uint64, timeout time.Duration) *api.DrainResult {
	ctx, cancel := n.untilShutdown(ctx)
	defer cancel()
	ctx, s := span.Child(ctx, "drain")
	defer s.End()
	return new(n.drainer.Drain(ctx, services, index, timeout))
}

// operationBytes is the memory of an operation in progress, without its strings.
const operationBytes = 1 << 10

// commit proposes a write. The memory for the result is reserved first, because a write can't be
// refused afterwards.
func (n *Node) commit(ctx context.Context, caller Caller, write fsm.Write) (result fsm.Result, err error) {
	ctx, s := span.Child(ctx, "write")
	defer func() { endWrite(s, write, result, err) }()

	state := n.state()
	var bytes, indirect int
	for _, op := range write.Operations {
		// The size of the instance counts, because a small operation on a large instance has a
		// large result.
		bytes += operationBytes + decodedSize*state.RecordSize(op.Target())
		indirect += state.IndirectChanges(op)
	}
	if err := caller.Reserve(nil, bytes); err != nil {
		return result, err
	}
	return n.proposeFor(ctx, caller, write, bytes+indirect*operationBytes)
}

// proposeFor waits in the caller's queue for the log, and proposes a command that takes some bytes
// of memory.
func (n *Node) proposeFor(
	ctx context.Context, caller Caller, command fsm.Command, bytes int,
) (result fsm.Result, err error) {
	err = n.limits.requests.toLeader(ctx, caller, caller.requestMemory+bytes, func() (err error) {
		result, err = withWriteTimeout(ctx, func(ctx context.Context) (fsm.Result, error) {
			return n.propose(ctx, command)
		})
		return err
	})
	return result, err
}

// propose commits a command that may make the state larger. The leader checks the capacity for the
// commands of other nodes in [fsm.Machine.CheckCommand], and for its own here.
func (n *Node) propose(ctx context.Context, command fsm.Command) (fsm.Result, error) {
	if n.log.ReadyTerm() != 0 {
		if err := n.machine.CheckCapacity(command); err != nil {
			return fsm.Result{}, err
		}
	}
	return n.proposeAndRemember(ctx, command)
}

func (n *Node) authorizeWrite(caller Caller, r WriteRequest) error {
	for position, op := range r.Operations {
		service, _ := op.Target()
		if r.fromEdit && service == registry.HostService {
			continue
		}
		err := n.authorize(caller, auth.Write, service)
		if register, ok := op.(operation.Register); ok && err == nil {
			err = n.authorizeChecks(caller, &register.Instance)
		}
		if err != nil {
			return operation.ErrorAt(position, r.Operations, err)
		}
	}
	return nil
}

// authorizeChecks checks the permissions for health checks that make the nodes connect to an
// address.
func (n *Node) authorizeChecks(caller Caller, i *registry.Instance) error {
	return auth.RequireForChecks(i, func(p auth.Permission, service string) error {
		return n.authorize(caller, p, service)
	})
}

// validate checks the limits of a request. [fsm.Write.Validate] checks the operations.
func (r WriteRequest) validate() error {
	invisible := func(c rune) bool { return c <= ' ' || c > '~' }
	changesHost := func(op operation.Operation) bool {
		service, _ := op.Target()
		return service == registry.HostService
	}
	switch count := len(r.Operations); {
	case !r.fromEdit && slices.ContainsFunc(r.Operations, changesHost):
		return invalid("service", "%q is reserved for hosts registered through the Consul API", registry.HostService)
	case len(r.Key) > api.MaxIdempotencyKey || strings.ContainsFunc(r.Key, invisible):
		return invalid(api.HeaderIdempotencyKey,
			"must be 1 to %d visible ASCII characters, such as a UUID", api.MaxIdempotencyKey)
	case r.Drain > api.MaxDrain:
		return invalid(api.ParamDrain, "must be at most %s, not %s", api.MaxDrain, r.Drain)
	case r.Drain > 0 && count > 1:
		return invalid(api.ParamDrain, "requires exactly one operation, got %d", count)
	}
	return nil
}

// withWriteTimeout limits a call that changes something.
// If the call only returns the error of its context, the outcome is unknown.
func withWriteTimeout[T any](ctx context.Context, call func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	result, err := call(ctx)
	if ctx.Err() == nil || !errors.Is(err, ctx.Err()) {
		return result, err
	}
	explained := errors.Is(err, fault.ErrTimeout) || errors.Is(err, fault.ErrNoLeader) || fault.IsUnknown(err)
	if explained {
		return result, err
	}
	return result, fault.Unknown(fmt.Errorf("%w: no result after %s: %w", fault.ErrTimeout, writeTimeout, err))
}

// LeaderTerm returns the term in which this node may decide as the leader, or 0. A node with a
// corrupted state decides nothing, even during the seconds that it may need to transfer its
// leadership.
func (n *Node) LeaderTerm() uint64 {
	if n.machine.Healthy() != nil {
		return 0
	}
	return n.log.ReadyTerm()
}

// Decide commits operations that this node has decided on as the leader of a term, such as the
// expiry of leases. They take effect only in that term. The error is [fault.ErrNotLeader] if this
// node is not the leader. Decide is not for front ends.
func (n *Node) Decide(ctx context.Context, term uint64, ops []operation.Operation) ([]operation.Result, error) {
	write := fsm.Write{Term: term, Operations: ops}
	if err := write.Validate(); err != nil {
		return nil, err
	}
	result, err := n.log.ProposeAsLeader(ctx, write)
	return result.Results, err
}
