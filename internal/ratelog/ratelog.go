// Package ratelog rate-limits log messages that unauthenticated clients can trigger.
package ratelog

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

// A logger writes up to burst lines at once, and then one line in each interval.
const (
	burst    = 30
	interval = time.Second
)

// New returns a logger that drops lines above the rate. The next line that it writes has their
// number in the attribute "dropped". Lines at the level debug are not limited.
func New(log *slog.Logger) *slog.Logger {
	return slog.New(handler{
		Handler: log.Handler(),
		limiter: rate.NewLimiter(rate.Every(interval), burst),
		dropped: new(atomic.Int64),
	})
}

type handler struct {
	slog.Handler
	limiter *rate.Limiter
	dropped *atomic.Int64
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level <= slog.LevelDebug {
		return h.Handler.Handle(ctx, r)
	}
	if !h.limiter.Allow() {
		h.dropped.Add(1)
		return nil
	}
	if dropped := h.dropped.Swap(0); dropped > 0 {
		r = r.Clone()
		r.AddAttrs(slog.Int64("dropped", dropped))
	}
	return h.Handler.Handle(ctx, r)
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{Handler: h.Handler.WithAttrs(attrs), limiter: h.limiter, dropped: h.dropped}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{Handler: h.Handler.WithGroup(name), limiter: h.limiter, dropped: h.dropped}
}
