package client

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registry"
)

// retry calls write until it succeeds or is refused, the credentials are refused, or ctx ends.
func retry(ctx context.Context, write func(context.Context) error) error {
	return apiclient.Repeat(ctx, func() (bool, error) {
		err := write(ctx)
		return !isRefused(err), err
	})
}

// jitter returns a random duration that differs from d by up to a tenth.
func jitter(d time.Duration) time.Duration {
	return d - d/10 + rand.N(d/5+1)
}

// isRefused reports whether the registry refused a call, so that retrying it is useless. A 401 says
// nothing about the call: it may succeed with the next token.
func isRefused(err error) bool {
	p, ok := errors.AsType[*api.Problem](err)
	isFromNode := ok && p.Code != ""
	if !isFromNode || fault.IsUnknown(err) {
		return false
	}
	blamesRequest := p.Status >= http.StatusBadRequest && p.Status < http.StatusInternalServerError
	maySucceedLater := p.Code.Retryable() || p.Code == api.CodeUnauthorized
	return blamesRequest && !maySucceedLater
}

// failedItem returns the position of the item for which a request with a number of items has
// failed, if the error names one.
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

// lostRace reports whether a write was refused only because somebody has just changed the instance.
func lostRace(err error) bool {
	return isNotFound(err) || errors.Is(err, registry.ErrPreconditionFailed)
}
