package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/registrar/process"
	"github.com/musterhq/muster/registry"
)

// The exit statuses. Scripts depend on them, so they never change.
const (
	exitOK          = 0
	exitFailed      = 1
	exitUsage       = 2
	exitNotFound    = 3
	exitUnreachable = 4
	exitNoLeader    = 5
	exitConflict    = 6
	exitDenied      = 7
	exitTimeout     = 8
)

// usageError is an error in the command line or the settings.
type usageError struct{ err error }

func (e *usageError) Error() string { return e.err.Error() }

func (e *usageError) Unwrap() error { return e.err }

func usagef(format string, args ...any) error { return &usageError{fmt.Errorf(format, args...)} }

func exitStatus(err error) int {
	if _, ok := errors.AsType[*usageError](err); ok {
		return exitUsage
	}
	if _, ok := errors.AsType[*apiclient.UnreachableError](err); ok {
		return exitUnreachable
	}
	if start, ok := errors.AsType[*process.StartError](err); ok {
		return start.Status()
	}
	for _, row := range []struct {
		status int
		errs   []error
	}{
		{exitUsage, []error{registry.ErrInvalid}},
		{exitNotFound, []error{
			registry.ErrServiceNotFound, registry.ErrInstanceNotFound, registry.ErrCheckNotFound, fault.ErrNodeNotFound,
			registry.ErrPolicyNotFound, api.ErrPathNotFound, api.ErrWatchNotFound, api.ErrTokenNotFound,
		}},
		{exitNoLeader, []error{fault.ErrNoLeader}},
		{exitConflict, []error{fault.ErrConflict, fault.ErrNodeTooOld, registry.ErrPreconditionFailed, registry.ErrSuperseded}},
		{exitDenied, []error{api.ErrUnauthorized, api.ErrForbidden}},
		{exitTimeout, []error{fault.ErrTimeout, fault.ErrIndexNotReached, context.DeadlineExceeded}},
	} {
		for _, target := range row.errs {
			if errors.Is(err, target) {
				return row.status
			}
		}
	}
	return exitFailed
}

// errorMessage returns the message for users, with a hint what to do if it is not obvious.
func errorMessage(err error) string {
	if problem, ok := errors.AsType[*api.Problem](err); ok && problem.Code != "" && problem.Detail != "" {
		return problem.Detail
	}
	_, wrongTLS := errors.AsType[*apiclient.TLSError](err)
	if _, ok := errors.AsType[*apiclient.UnreachableError](err); ok && !wrongTLS {
		return err.Error() + ": " + unreachableAdvice(packagedSettings, listeningAddresses())
	}
	return strings.TrimSpace(err.Error())
}
