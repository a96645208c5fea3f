package apiclient

import (
	"errors"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registry"
)

// isNodeFailure reports whether an error was caused by the node, and not by the call.
func isNodeFailure(call request, err error) bool {
	problem, ok := errors.AsType[*api.Problem](err)
	return !ok || problem.Code == "" || (problem.Code.Retryable() && canTryNext(call, err))
}

// isCutOff reports whether a node has refused a call because it does not follow a leader. Unlike an
// overload, that may affect only this node, and last indefinitely.
func isCutOff(err error) bool {
	causes := []error{fault.ErrNoLeader, fault.ErrNotReady, fault.ErrTooStale, fault.ErrIndexNotReached}
	return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(err, cause) })
}

// canTryNext reports whether it is safe and useful to send a failed call to another node.
func canTryNext(call request, err error) bool {
	if is[*notSentError](err) || errors.Is(err, ErrClusterMismatch) {
		return true // Nothing was applied.
	}
	problem, ok := errors.AsType[*api.Problem](err)
	switch {
	case errors.Is(err, ErrTooLarge):
		return false
	case !ok || problem.Code == "":
		return call.isSafeToRetry()
	case problem.Code == api.CodeUnauthorized:
		return true // A node without a leader may not have received a new token yet.
	case !problem.Code.Retryable():
		return false
	default:
		return call.isSafeToRetry() || problem.Outcome == api.NotApplied
	}
}

// isFinal reports whether the state machine rejected a write.
// All tries with the same idempotency key get the same result.
func isFinal(err error) bool {
	refusals := []error{
		registry.ErrInvalid, registry.ErrServiceNotFound, registry.ErrInstanceNotFound, registry.ErrCheckNotFound,
		registry.ErrPolicyNotFound, registry.ErrRolloutNotFound,
		registry.ErrPreconditionFailed, registry.ErrSuperseded, fault.ErrConflict,
	}
	return slices.ContainsFunc(refusals, func(refusal error) bool { return errors.Is(err, refusal) })
}

// IsCredentialError reports whether a call has failed because of its token, a missing permission or
// the TLS settings.
func IsCredentialError(err error) bool {
	denied := errors.Is(err, api.ErrUnauthorized) || errors.Is(err, api.ErrForbidden)
	return denied || is[*TLSError](err)
}
