package apiclient

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster/api"
)

const (
	// outageWarningInterval is how often the warning is repeated during an outage. In the long run,
	// it also limits the warnings about a cluster that flaps.
	outageWarningInterval = time.Minute

	// outageWarningBurst is how many outages in quick succession get a warning at their start.
	outageWarningBurst = 3
)

// outageLog logs when calls fail at every node, and when the cluster works again. Callers retry
// such calls, so without it a wrong address or a missing CA would look like a program that hangs.
// It is safe for concurrent use.
type outageLog struct {
	log   *slog.Logger
	limit *rate.Limiter // of the warnings

	mu       sync.Mutex
	warnedAt time.Time
	awaited  recovery // ends the outage of the last warning; noOutage if it has ended
}

func newOutageLog(log *slog.Logger) *outageLog {
	return &outageLog{log: log, limit: rate.NewLimiter(rate.Every(outageWarningInterval), outageWarningBurst)}
}

// recovery is the sign that an outage is over. It depends on the outage: if the nodes respond but
// writes fail, for example because the disks are full, a successful read proves nothing.
type recovery int

const (
	noOutage    recovery = iota
	anyResponse          // of a node that works and knows a leader
	successfulWrite
)

// recordCall records the result of a call that began at a time. It logs an error that the cluster
// has caused.
func (o *outageLog) recordCall(ctx context.Context, call request, start time.Time, err error) {
	isWrite := call.key != ""
	problem, isProblem := errors.AsType[*api.Problem](err)
	switch {
	case err == nil && isWrite:
		o.recordRecovery(ctx, successfulWrite)
	case err == nil:
	case ctx.Err() != nil && !wasSlow(ctx, start): // The caller has left too early to tell.
	case errors.Is(err, api.ErrUnauthorized): // Refused credentials have a warning of their own.
	case isNodeFailure(call, err):
		o.warn(ctx, err, anyResponse)
	case isWrite && isProblem && problem.Status >= http.StatusInternalServerError:
		o.warn(ctx, err, successfulWrite)
	}
}

func (o *outageLog) warn(ctx context.Context, err error, awaited recovery) {
	o.mu.Lock()
	isRepetition := o.awaited != noOutage && time.Since(o.warnedAt) < outageWarningInterval
	isDue := !isRepetition && o.limit.Allow()
	if isDue {
		o.warnedAt = time.Now()
		o.awaited = awaited
	}
	o.mu.Unlock()
	switch {
	case !isDue:
	case IsOutage(err):
		o.log.WarnContext(ctx, "registry is unavailable", "error", err)
	default:
		o.log.WarnContext(ctx, "registry is refusing requests", "error", err)
	}
}

// recordRecovery logs the end of an outage, if the last warning has waited for this sign.
func (o *outageLog) recordRecovery(ctx context.Context, sign recovery) {
	o.mu.Lock()
	hasEnded := o.awaited == sign
	if hasEnded {
		o.awaited = noOutage
	}
	o.mu.Unlock()
	if hasEnded {
		o.log.InfoContext(ctx, "registry is available again")
	}
}
