package apiclient

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
)

// is reports whether an error is or wraps an error of type E.
func is[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}

// FailedTry is a try of a call that has failed at one node.
type FailedTry struct {
	Node string // base URL
	Err  error
}

// UnreachableError is returned if a request could not be sent to any node. Nothing was applied.
type UnreachableError struct {
	Tries []FailedTry // in order
}

// Error lists each reason once, after the nodes that it applies to.
func (e *UnreachableError) Error() string {
	var reasons []string
	nodes := map[string][]string{}
	for _, failedTry := range e.Tries {
		reason := failedTry.Err.Error()
		if nodes[reason] == nil {
			reasons = append(reasons, reason)
		}
		nodes[reason] = append(nodes[reason], failedTry.Node)
	}
	for i, reason := range reasons {
		reasons[i] = strings.Join(nodes[reason], ", ") + ": " + reason
	}
	return "no node reachable (" + strings.Join(reasons, "; ") + ")"
}

// Unwrap returns the errors of all tries.
func (e *UnreachableError) Unwrap() []error {
	errs := make([]error, len(e.Tries))
	for i, failedTry := range e.Tries {
		errs[i] = failedTry.Err
	}
	return errs
}

// notSentError wraps an error that occurred before the client had a connection.
type notSentError struct{ err error }

func (e *notSentError) Error() string { return e.err.Error() }

func (e *notSentError) Unwrap() error { return e.err }

// mostSpecific returns the most useful error of several tries: the last problem that a node
// returned, or else the last error after the request was sent.
func mostSpecific(failedTries []FailedTry) error {
	for _, failedTry := range slices.Backward(failedTries) {
		if is[*api.Problem](failedTry.Err) {
			return failedTry.Err
		}
	}
	for _, failedTry := range slices.Backward(failedTries) {
		if !is[*notSentError](failedTry.Err) {
			return failedTry.Err
		}
	}
	return &UnreachableError{Tries: failedTries}
}

// errorOfCall returns the error of a call whose tries have all failed.
// The last one has ended the call.
func errorOfCall(failedTries []FailedTry) error {
	err, last := mostSpecific(failedTries), failedTries[len(failedTries)-1]
	unknown := func(t FailedTry) bool { return fault.IsUnknown(t.Err) }
	if !fault.IsUnknown(err) && slices.ContainsFunc(failedTries, unknown) && !isFinal(last.Err) {
		return fault.Unknown(err) // Another try may have been applied.
	}
	return err
}

// ErrTooLarge matches a [*TooLargeError].
var ErrTooLarge = errors.New("client's size limit exceeded")

// TooLargeError means that an event or a response exceeds the limit of the client.
type TooLargeError struct {
	Service string // empty if unknown
	Limit   int    // bytes
}

// serviceField finds the service of an event or a response. Nodes send it before the instances.
var serviceField = regexp.MustCompile(`"service": ?"([^"]+)"`)

func newTooLargeError(data []byte, limit int) error {
	e := &TooLargeError{Limit: limit}
	if match := serviceField.FindSubmatch(data[:1024]); match != nil {
		e.Service = string(match[1])
	}
	return e
}

func (e *TooLargeError) Error() string {
	if e.Service == "" {
		return fmt.Sprintf("%v: response is too large (over %d MiB)", ErrTooLarge, e.Limit>>20)
	}
	return fmt.Sprintf("%v: service %q is too large (over %d MiB); reduce the number of instances or their metadata",
		ErrTooLarge, e.Service, e.Limit>>20)
}

// Unwrap returns [ErrTooLarge].
func (e *TooLargeError) Unwrap() error { return ErrTooLarge }
