package lifecycle

import (
	"context"

	"github.com/musterhq/muster/internal/concurrent"
)

// AddressWatch waits until this machine has another address than the given one, and returns it.
// It fails when ctx ends. It is nil if the user has set the address.
type AddressWatch func(ctx context.Context, address string) (string, error)

// RunUntilChange calls work with a context that also ends when the address changes. After work has
// returned, it returns the new address, or "" if work has ended for another reason.
func (watch AddressWatch) RunUntilChange(ctx context.Context, address string, work func(context.Context)) string {
	if watch == nil {
		work(ctx)
		return ""
	}
	working, cancel := context.WithCancel(ctx)
	defer cancel()
	var next string
	stopWatch := concurrent.Start(ctx, func(ctx context.Context) {
		next, _ = watch(ctx, address)
		cancel()
	})
	work(working)
	stopWatch()
	if ctx.Err() != nil {
		return ""
	}
	return next
}
