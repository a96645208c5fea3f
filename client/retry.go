package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/apiclient"
	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/registry"
)

// retry calls write until it succeeds or is refused, the credentials are refused, or ctx ends.
func retry(ctx context.Context, write func() error) error {
	err := apiclient.Repeat(ctx, func() (bool, error) {
		err := write()
		return !isRefused(err), err
	})
	if err != nil && ctx.Err() != nil {
		return fmt.Errorf("%w; last error: %w", context.Cause(ctx), err)
	}
	return err
}

// jitter returns a random duration that differs from d by up to a tenth.
func jitter(d time.Duration) time.Duration {
	return d - d/10 + rand.N(d/5+1)
}

// isRefused reports whether the registry refused a call, so that retrying it is useless. A 401 says nothing about the call: it
// may succeed with the next token.
func isRefused(err error) bool {
	p, ok := errors.AsType[*api.Problem](err)
	return ok && p.Code != "" && !p.Code.Retryable() && p.Status >= 400 && p.Status < 500 && !fault.IsUnknown(err) &&
		p.Code != api.CodeUnauthorized
}

// failedItem returns the position of the item for which a request with a number of items has failed, if the error names one.
func failedItem(err error, items int) (position int, ok bool) {
	p, ok := errors.AsType[*api.Problem](err)
	if !ok || p.Position == nil {
		return 0, false
	}
	return *p.Position, *p.Position >= 0 && *p.Position < items
}

func isSuperseded(err error) bool { return errors.Is(err, registry.ErrSuperseded) }

func isNotFound(err error) bool {
	return errors.Is(err, registry.ErrInstanceNotFound) || errors.Is(err, registry.ErrServiceNotFound)
}
