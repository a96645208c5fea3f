package peer

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

func TestErrorsAreEquivalentOnTheCallingNode(t *testing.T) {
	t.Parallel()
	kinds := []error{
		fault.ErrConflict, fault.ErrNodeNotFound, fault.ErrTimeout, fault.ErrNoLeader, fault.ErrOverloaded,
		fault.ErrDiskFull,
		registry.ErrInvalid, registry.ErrInstanceNotFound, registry.ErrPreconditionFailed, registry.ErrSuperseded,
		fault.ErrNodeTooOld, errors.New("other"),
	}
	handlers := map[string]Handler{}
	sent := map[string]error{}
	for i, kind := range kinds {
		wrapped := fmt.Errorf("%w: details", kind)
		for j, err := range []error{wrapped, fault.Unknown(wrapped), &operation.Error{Position: i, Err: wrapped}} {
			name := fmt.Sprintf("%d-%d", i, j)
			sent[name] = err
			handlers[name] = func(context.Context, []byte) ([]byte, error) { return nil, err }
		}
	}
	synctest.Test(t, func(t *testing.T) {
		k := newPeerPair(t, "A", "A", handlers)
		defer k.end(t)
		for name, want := range sent {
			_, got := k.call(t, name, nil)
			if got.Error() != want.Error() || fault.IsUnknown(got) != fault.IsUnknown(want) {
				t.Errorf("%q became %q, want the same message and outcome", want, got)
			}
			for _, kind := range kinds[:len(kinds)-1] {
				if errors.Is(got, kind) != errors.Is(want, kind) {
					t.Errorf("%q: errors.Is(%v) is %t, want the opposite", want, kind, errors.Is(got, kind))
				}
			}
			wantOp, _ := errors.AsType[*operation.Error](want)
			gotOp, _ := errors.AsType[*operation.Error](got)
			if (wantOp == nil) != (gotOp == nil) || (wantOp != nil && wantOp.Position != gotOp.Position) {
				t.Errorf("%q: operation %v, want %v", want, gotOp, wantOp)
			}
		}
	})
}
