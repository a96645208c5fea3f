package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registrar/process"
	"github.com/musterhq/muster/registry"
)

// The exit statuses. Scripts depend on them, so they never change.
const (
	ExitOK          = 0
	ExitFailed      = 1
	ExitUsage       = 2
	ExitNotFound    = 3
	ExitUnreachable = 4
	ExitNoLeader    = 5
	ExitConflict    = 6
	ExitDenied      = 7
	ExitTimeout     = 8
)

// statusError is an error with its own exit status.
type statusError struct {
	status int
	err    error
}

func (e *statusError) Error() string { return e.err.Error() }

func (e *statusError) Unwrap() error { return e.err }

// WithStatus gives an error an exit status.
func WithStatus(status int, err error) error { return &statusError{status: status, err: err} }

// UsageError marks an error as wrong usage, which has the exit status [ExitUsage].
func UsageError(err error) error { return WithStatus(ExitUsage, err) }

// Usagef is like [fmt.Errorf], and marks the error as wrong usage.
func Usagef(format string, args ...any) error {
	return UsageError(fmt.Errorf(format, args...))
}

// ExitStatus returns the exit status for an error, which must not be nil.
func ExitStatus(err error) int {
	// A credential file may arrive later, and systemd does not restart our units after ExitUsage.
	if _, ok := errors.AsType[*auth.FileError](err); ok {
		return ExitFailed
	}
	if marked, ok := errors.AsType[*statusError](err); ok {
		return marked.status
	}
	if _, ok := errors.AsType[*apiclient.UnreachableError](err); ok {
		return ExitUnreachable
	}
	if start, ok := errors.AsType[*process.StartError](err); ok {
		return start.Status()
	}
	for _, row := range []struct {
		status int
		errs   []error
	}{
		{ExitUsage, []error{registry.ErrInvalid}},
		{ExitNotFound, []error{
			registry.ErrServiceNotFound, registry.ErrInstanceNotFound, registry.ErrCheckNotFound, fault.ErrNodeNotFound,
			registry.ErrPolicyNotFound, registry.ErrRolloutNotFound,
			api.ErrPathNotFound, api.ErrWatchNotFound, api.ErrTokenNotFound,
		}},
		{ExitNoLeader, []error{fault.ErrNoLeader}},
		{ExitConflict, []error{
			fault.ErrConflict, fault.ErrNodeTooOld, registry.ErrPreconditionFailed, registry.ErrSuperseded,
		}},
		{ExitDenied, []error{api.ErrUnauthorized, api.ErrForbidden}},
		{ExitTimeout, []error{fault.ErrTimeout, fault.ErrIndexNotReached, context.DeadlineExceeded}},
	} {
		for _, target := range row.errs {
			if errors.Is(err, target) {
				return row.status
			}
		}
	}
	return ExitFailed
}

// ErrorMessage returns the message for users, with a hint what to do if it is not obvious.
func ErrorMessage(err error) string {
	if hinted, ok := errors.AsType[*hintError](err); ok {
		return hinted.Error()
	}
	if problem, ok := errors.AsType[*api.Problem](err); ok {
		if missing := problem.MissingPermission; missing != nil {
			return problem.Detail + permissionHint(missing.Permission, missing.Service)
		}
		if problem.Code != "" && problem.Detail != "" {
			return problem.Detail
		}
	}
	if denied, ok := errors.AsType[*api.PermissionError](err); ok {
		return err.Error() + permissionHint(denied.Permission, denied.Service)
	}
	_, wrongTLS := errors.AsType[*apiclient.TLSError](err)
	if _, ok := errors.AsType[*apiclient.UnreachableError](err); ok && !wrongTLS {
		return err.Error() + "; " + unreachableAdvice(packagedConfigPath, listeningAddresses())
	}
	return strings.TrimSpace(err.Error())
}
