package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

// Code identifies the kind of a [Problem]. Clients may rely on codes; titles and details can
// change.
type Code string

// The codes.
const (
	CodeInvalidRequest       Code = "invalid_request"
	CodeUnauthorized         Code = "unauthorized"
	CodeForbidden            Code = "forbidden"
	CodeNotFound             Code = "not_found" // the path does not exist
	CodeServiceNotFound      Code = "service_not_found"
	CodeInstanceNotFound     Code = "instance_not_found"
	CodeCheckNotFound        Code = "check_not_found"
	CodePolicyNotFound       Code = "policy_not_found"
	CodeRolloutNotFound      Code = "rollout_not_found"
	CodeNodeNotFound         Code = "node_not_found"
	CodeWatchNotFound        Code = "watch_not_found"
	CodeTokenNotFound        Code = "token_not_found"
	CodeMethodNotAllowed     Code = "method_not_allowed"
	CodeConflict             Code = "conflict"
	CodeSuperseded           Code = "superseded"
	CodePreconditionFailed   Code = "precondition_failed"
	CodeTooLarge             Code = "too_large"
	CodeUnsupportedMediaType Code = "unsupported_media_type"
	CodeRateLimited          Code = "rate_limited"
	CodeInternal             Code = "internal"
	CodeNotReady             Code = "not_ready"
	CodeNoLeader             Code = "no_leader"
	CodeTooStale             Code = "too_stale"
	CodeOverloaded           Code = "overloaded"
	CodeNodeTooOld           Code = "node_too_old"
	CodeIndexNotReached      Code = "index_not_reached"
	CodeTimeout              Code = "timeout"
	CodeDiskFull             Code = "disk_full"
)

// Errors that exist only in the HTTP API. The other codes stand for errors of packages registry and
// fault.
var (
	ErrUnauthorized         = errors.New("unauthorized")
	ErrForbidden            = errors.New("forbidden")
	ErrPathNotFound         = errors.New("path not found")
	ErrWatchNotFound        = errors.New("watch not found")
	ErrTokenNotFound        = errors.New("token not found")
	errMethodNotAllowed     = errors.New("method not allowed")
	errTooLarge             = errors.New("too large")
	errUnsupportedMediaType = errors.New("unsupported media type")
	ErrRateLimited          = errors.New("rate limited")
	errInternal             = errors.New("internal error")
)

// RetryAfter is the value of the header Retry-After: the shortest time that the header can express.
// Most elections take less.
const RetryAfter = time.Second

type codeInfo struct {
	code      Code
	status    int
	title     string
	err       error
	retryable bool
}

// codes defines all codes. Each code has an error of its own, so that codes and errors can be
// converted in both directions.
var codes = []codeInfo{
	{CodeInvalidRequest, http.StatusBadRequest, "Invalid request", registry.ErrInvalid, false},
	{CodeUnauthorized, http.StatusUnauthorized, "Unauthorized", ErrUnauthorized, false},
	{CodeForbidden, http.StatusForbidden, "Forbidden", ErrForbidden, false},
	{CodeNotFound, http.StatusNotFound, "Not found", ErrPathNotFound, false},
	{CodeServiceNotFound, http.StatusNotFound, "Service not found", registry.ErrServiceNotFound, false},
	{CodeInstanceNotFound, http.StatusNotFound, "Instance not found", registry.ErrInstanceNotFound, false},
	{CodeCheckNotFound, http.StatusNotFound, "Check not found", registry.ErrCheckNotFound, false},
	{CodePolicyNotFound, http.StatusNotFound, "Policy not found", registry.ErrPolicyNotFound, false},
	{CodeRolloutNotFound, http.StatusNotFound, "Rollout not found", registry.ErrRolloutNotFound, false},
	{CodeNodeNotFound, http.StatusNotFound, "Node not found", fault.ErrNodeNotFound, false},
	{CodeWatchNotFound, http.StatusNotFound, "Watch not found", ErrWatchNotFound, false},
	{CodeTokenNotFound, http.StatusNotFound, "Token not found", ErrTokenNotFound, false},
	{CodeMethodNotAllowed, http.StatusMethodNotAllowed, "Method not allowed", errMethodNotAllowed, false},
	{CodeConflict, http.StatusConflict, "Conflict", fault.ErrConflict, false},
	{CodeSuperseded, http.StatusConflict, "Superseded", registry.ErrSuperseded, false},
	{
		CodePreconditionFailed, http.StatusPreconditionFailed, "Precondition failed",
		registry.ErrPreconditionFailed, false,
	},
	{CodeTooLarge, http.StatusRequestEntityTooLarge, "Too large", errTooLarge, false},
	{
		CodeUnsupportedMediaType, http.StatusUnsupportedMediaType, "Unsupported media type",
		errUnsupportedMediaType, false,
	},
	{CodeRateLimited, http.StatusTooManyRequests, "Rate limited", ErrRateLimited, true},
	{CodeNotReady, http.StatusServiceUnavailable, "Not ready", fault.ErrNotReady, true},
	{CodeNoLeader, http.StatusServiceUnavailable, "No leader", fault.ErrNoLeader, true},
	{CodeTooStale, http.StatusServiceUnavailable, "Too stale", fault.ErrTooStale, true},
	{CodeOverloaded, http.StatusServiceUnavailable, "Overloaded", fault.ErrOverloaded, true},
	{CodeNodeTooOld, http.StatusServiceUnavailable, "Node version too old", fault.ErrNodeTooOld, true},
	{CodeIndexNotReached, http.StatusGatewayTimeout, "Node has not caught up", fault.ErrIndexNotReached, true},
	{CodeTimeout, http.StatusGatewayTimeout, "Timed out", fault.ErrTimeout, true},
	{CodeDiskFull, http.StatusInsufficientStorage, "Disk full", fault.ErrDiskFull, false},
	{CodeInternal, http.StatusInternalServerError, "Internal error", errInternal, false},
}

// ErrorCode returns the code of an error: [CodeTimeout] if a context ended, and [CodeInternal] for
// unknown errors.
func ErrorCode(err error) Code {
	if p, ok := errors.AsType[*Problem](err); ok && p.Code != "" {
		return p.Code
	}
	for _, c := range codes {
		if errors.Is(err, c.err) {
			return c.code
		}
	}
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		return CodeTimeout
	}
	return CodeInternal
}

// Status returns the HTTP status of the code, or 500 if the code is unknown.
func (c Code) Status() int { return c.info().status }

// Title returns a short description, which is the same for all problems with this code.
func (c Code) Title() string { return c.info().title }

// Retryable reports whether the same request can succeed later or on another node. Whether it is
// safe to retry a write depends on [Problem.Outcome].
func (c Code) Retryable() bool { return c.info().retryable }

// Err returns the sentinel error of the code, or nil if the code is unknown.
func (c Code) Err() error { return c.info().err }

func (c Code) info() codeInfo {
	for _, info := range codes {
		if info.code == c {
			return info
		}
	}
	return codeInfo{code: c, status: http.StatusInternalServerError, title: string(c)}
}

// Outcome tells whether a failed write was applied.
type Outcome string

// The outcomes. Reads have none.
const (
	NotApplied     Outcome = "not_applied" // it is safe to send the write again
	OutcomeUnknown Outcome = "unknown"     // the write may have been applied, or may still be
)

// Problem is the body of a failed response (RFC 9457) and the error that it stands for. It unwraps
// to the error of its code, marked with [fault.Unknown] if the outcome is unknown.
type Problem struct {
	Type    string  `json:"type"` // always "about:blank"
	Title   string  `json:"title"`
	Status  int     `json:"status"`
	Code    Code    `json:"code"`
	Detail  string  `json:"detail,omitempty"`
	Outcome Outcome `json:"outcome,omitempty"`

	// Position says which element of the request has failed: an operation of a batch, a heartbeat,
	// or a service of a watch. It counts from 0.
	Position *int `json:"position,omitempty"`

	// MissingPermission is set if the request was refused because the caller lacks a permission.
	MissingPermission *MissingPermission `json:"missing_permission,omitempty"`
}

// NewProblem returns a problem with a code and details.
// It escapes the details, because they can repeat parts of a request.
func NewProblem(code Code, detail string) *Problem {
	return &Problem{
		Type:   "about:blank",
		Title:  code.Title(),
		Status: code.Status(),
		Code:   code,
		Detail: escape.Line(detail),
	}
}

// ProblemFromError converts an error into a problem. If err wraps a problem, for example from the
// leader, the result is a copy of that problem. The message of an unknown error stays in the log of
// the node, because it can contain confidential details.
func ProblemFromError(err error) *Problem {
	var p Problem
	if wrapped, ok := errors.AsType[*Problem](err); ok {
		p = *wrapped
	} else {
		code := ErrorCode(err)
		p = *NewProblem(code, err.Error())
		if code == CodeInternal && !errors.Is(err, errInternal) {
			p.Detail = "an internal error occurred; see the node's log for details"
		}
	}
	if op, ok := errors.AsType[*operation.Error](err); ok {
		p.Position = &op.Position
	}
	return &p
}

// WriteProblemFromError converts the error of a write into a problem with an outcome.
func WriteProblemFromError(err error) *Problem {
	p := ProblemFromError(err)
	p.Outcome = NotApplied
	if fault.IsUnknown(err) {
		p.Outcome = OutcomeUnknown
	}
	return p
}

// ParseProblem reads the body of a failed response. If the body is not a problem document, the
// response came from a proxy or another server. Then the problem has no code and an unknown
// outcome.
func ParseProblem(status int, body []byte) *Problem {
	p := new(Problem)
	if err := json.Unmarshal(body, p); err == nil && p.Code != "" {
		p.Status = status
		p.Title = cmp.Or(p.Title, p.Code.Title())
		return p
	}
	return &Problem{
		Type:    "about:blank",
		Title:   http.StatusText(status),
		Status:  status,
		Detail:  escape.Line(excerpt(body)),
		Outcome: OutcomeUnknown,
	}
}

// Error returns the title followed by the detail, or only the detail if it already begins with the
// title.
func (p *Problem) Error() string {
	if p.Detail == "" {
		return p.Title
	}
	if n := len(p.Title); len(p.Detail) >= n && strings.EqualFold(p.Detail[:n], p.Title) {
		return p.Detail
	}
	return p.Title + ": " + p.Detail
}

// Unwrap returns the error of the code.
func (p *Problem) Unwrap() error {
	err := p.Code.Err()
	if p.Outcome != OutcomeUnknown {
		return err
	}
	if err == nil {
		err = errors.New(p.Title)
	}
	return fault.Unknown(err)
}

// excerpt returns the start of a body on one line.
func excerpt(body []byte) string {
	const maxLength = 200
	text := strings.Join(strings.Fields(strings.ToValidUTF8(string(body), "")), " ")
	if len(text) > maxLength {
		text = strings.ToValidUTF8(text[:maxLength], "") + "..."
	}
	return text
}

// Failure returns the code of an error for [span.End], or "" for nil.
// Besides the codes of the API, it knows "canceled" and "_OTHER".
func Failure(err error) string {
	if err == nil {
		return ""
	}
	switch code := ErrorCode(err); {
	case errors.Is(err, context.Canceled):
		return "canceled"
	case code == CodeInternal && !errors.As(err, new(*Problem)):
		// OpenTelemetry's conventions use this name for an error without a type, such as a broken
		// connection.
		return "_OTHER"
	default:
		return string(code)
	}
}
