package apiclient

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
)

// outageWarningInterval is the shortest time between two warnings about an outage.
const outageWarningInterval = time.Minute

// outageLog logs when calls fail at every node, and when the cluster works again. Callers retry such
// calls, so without it a wrong address or a missing CA would look like a program that hangs. It is safe
// for concurrent use.
type outageLog struct {
	log *slog.Logger

	mu       sync.Mutex
	warnedAt time.Time
	warned   bool // and the cluster has not recovered since
}

// recordCall logs the error of a call that began at a time, if the cluster has caused it.
func (o *outageLog) recordCall(ctx context.Context, call request, start time.Time, err error) {
	callerLeft := ctx.Err() != nil && !wasSlow(ctx, start)
	// Refused credentials have a warning of their own.
	if err == nil || callerLeft || !isNodeFailure(call, err) || errors.Is(err, api.ErrUnauthorized) {
		return
	}
	o.mu.Lock()
	isDue := time.Since(o.warnedAt) >= outageWarningInterval
	if isDue {
		o.warnedAt = time.Now()
		o.warned = true
	}
	o.mu.Unlock()
	if isDue {
		o.log.WarnContext(ctx, "the registry is unavailable", "error", err)
	}
}

// recordRecovery is called for each response of a node that works and knows a leader.
func (o *outageLog) recordRecovery(ctx context.Context) {
	o.mu.Lock()
	warned := o.warned
	o.warned = false
	o.mu.Unlock()
	if warned {
		o.log.InfoContext(ctx, "the registry is available again")
	}
}
