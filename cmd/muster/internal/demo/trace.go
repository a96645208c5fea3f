package demo

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"
)

const (
	rootSpan = "checkout" // the name of the first span of a call
	barWidth = 24         // With this width, a waterfall fits into 80 columns.
)

// recorder is a span processor that keeps the spans of the calls in progress, of the last call that
// has ended, and of the last call that had a retry.
type recorder struct {
	mu            sync.Mutex
	running       map[trace.TraceID]spans // at most maxCalls
	last, retried spans
}

// spans has the spans of a trace in the order of their starts. The first one is the root.
type spans []sdktrace.ReadOnlySpan

func newRecorder() *recorder { return &recorder{running: map[trace.TraceID]spans{}} }

// OnStart records a span at its start and not at its end, because the server of a canceled try may
// end its span after the root has ended.
func (r *recorder) OnStart(_ context.Context, s sdktrace.ReadWriteSpan) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if id := s.SpanContext().TraceID(); s.Name() == rootSpan || r.running[id] != nil {
		r.running[id] = append(r.running[id], s)
	}
}

func (r *recorder) OnEnd(s sdktrace.ReadOnlySpan) {
	if s.Name() != rootSpan {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	id := s.SpanContext().TraceID()
	r.last = r.running[id]
	delete(r.running, id)
	if slices.ContainsFunc(r.last, func(s sdktrace.ReadOnlySpan) bool { return tryNumber(s) > 1 }) {
		r.retried = r.last
	}
}

func (*recorder) Shutdown(context.Context) error   { return nil }
func (*recorder) ForceFlush(context.Context) error { return nil }

// choose implements [Samples.Trace].
func (r *recorder) choose(maxAge time.Duration) (Trace, bool) {
	r.mu.Lock()
	chosen := r.last
	if r.retried != nil && time.Since(r.retried[0].StartTime()) <= maxAge {
		chosen = r.retried
	}
	r.mu.Unlock()
	if chosen == nil {
		return Trace{}, false
	}
	root := chosen[0]
	return Trace{
		ID:    root.SpanContext().TraceID().String(),
		Start: root.StartTime(),
		Calls: chosen.calls(root, root, 0),
	}, true
}

// Trace is a call of storefront with all calls that it has caused.
type Trace struct {
	ID    string
	Start time.Time
	Calls []Call // each call is followed by the calls that it has caused
}

// Call is the root of a trace, or one try to call a service, with the times that the caller has
// measured.
type Call struct {
	Depth      int // 0 for the root
	Service    string
	Instance   string  // "" if the request has reached none
	Try        int     // from 1
	StartMS    float64 // after the start of the trace
	DurationMS float64
	Failure    string
}

// calls returns the call that a client span and its server span describe, followed by all calls
// that the server has caused. The server span is nil if the request has reached no instance.
func (all spans) calls(client, server sdktrace.ReadOnlySpan, depth int) []Call {
	root := all[0]
	end := client.EndTime()
	if end.IsZero() || end.After(root.EndTime()) {
		end = root.EndTime()
	}
	call := Call{
		Depth:      depth,
		Service:    valueOf(client.Attributes(), semconv.ServerAddressKey).AsString(),
		Try:        tryNumber(client),
		StartMS:    client.StartTime().Sub(root.StartTime()).Seconds() * 1000,
		DurationMS: max(end.Sub(client.StartTime()), 0).Seconds() * 1000,
		Failure:    failureOf(client),
	}
	if server == nil {
		return []Call{call}
	}
	call.Service = valueOf(server.Resource().Attributes(), semconv.ServiceNameKey).AsString()
	call.Instance = valueOf(server.Resource().Attributes(), semconv.ServiceInstanceIDKey).AsString()
	calls := []Call{call}
	for _, try := range all.children(server, trace.SpanKindClient) {
		var calledServer sdktrace.ReadOnlySpan
		if servers := all.children(try, trace.SpanKindServer); len(servers) > 0 {
			calledServer = servers[0]
		}
		calls = append(calls, all.calls(try, calledServer, depth+1)...)
	}
	return calls
}

func (all spans) children(parent sdktrace.ReadOnlySpan, kind trace.SpanKind) spans {
	return slices.DeleteFunc(slices.Clone(all), func(s sdktrace.ReadOnlySpan) bool {
		return s.Parent().SpanID() != parent.SpanContext().SpanID() || s.SpanKind() != kind
	})
}

func valueOf(attributes []attribute.KeyValue, key attribute.Key) attribute.Value {
	set := attribute.NewSet(slices.Clone(attributes)...) // NewSet sorts its argument.
	value, _ := set.Value(key)
	return value
}

func tryNumber(s sdktrace.ReadOnlySpan) int {
	return 1 + int(valueOf(s.Attributes(), semconv.HTTPRequestResendCountKey).AsInt64())
}

// failureOf describes why a call has failed, or returns "" if it has succeeded.
// A try that has lost against a hedge has neither an error nor a response.
func failureOf(s sdktrace.ReadOnlySpan) string {
	switch status := valueOf(s.Attributes(), semconv.HTTPResponseStatusCodeKey).AsInt64(); {
	case status == 0 && s.SpanKind() == trace.SpanKindClient:
		return "no response"
	case s.Status().Code != codes.Error:
		return ""
	case status != 0:
		return fmt.Sprint("HTTP ", status)
	}
	return "failed"
}

// HasRetry reports whether a call had more than one try.
func (t Trace) HasRetry() bool {
	return slices.ContainsFunc(t.Calls, func(c Call) bool { return c.Try > 1 })
}

// Waterfall returns lines of up to 80 columns, with a bar for each call.
func (t Trace) Waterfall() string {
	var text strings.Builder
	fmt.Fprintf(&text, "Trace %s at %s\n", t.ID, t.Start.Format(time.TimeOnly))
	fmt.Fprintf(&text, "%-14s %-12s %9s\n", "SERVICE", "INSTANCE", "DURATION")
	column := func(ms float64) int { return int(ms / max(t.Calls[0].DurationMS, 0.001) * barWidth) }
	for n, c := range t.Calls {
		fill := "█"
		var notes []string
		if c.Try > 1 {
			notes = append(notes, fmt.Sprint("try ", c.Try))
		}
		if c.Failure != "" {
			fill = "░"
			notes = append(notes, c.Failure)
		}

		from := min(column(c.StartMS), barWidth-1)
		length := max(min(column(c.StartMS+c.DurationMS)+1, barWidth)-from, 1)
		bar := strings.Repeat(" ", from) + strings.Repeat(fill, length)
		line := fmt.Sprintf("%-14s %-12s %6.1f ms %-*s %s",
			t.branches(n)+c.Service, cmp.Or(c.Instance, "?"), c.DurationMS, barWidth, bar, strings.Join(notes, ", "))
		text.WriteString(strings.TrimRight(line, " ") + "\n")
	}
	return text.String()
}

// branches returns the lines of the tree to the left of a call.
func (t Trace) branches(n int) (lines string) {
	later := t.Calls[n+1:]
	for depth := 1; depth <= t.Calls[n].Depth; depth++ {
		// The line at this depth continues downwards if the parent has a further call.
		next := slices.IndexFunc(later, func(c Call) bool { return c.Depth <= depth })
		continues := next >= 0 && later[next].Depth == depth
		leadsToCall := depth == t.Calls[n].Depth
		switch {
		case leadsToCall && continues:
			lines += "├ "
		case leadsToCall:
			lines += "└ "
		case continues:
			lines += "│ "
		default:
			lines += "  "
		}
	}
	return lines
}
