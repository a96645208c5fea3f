package cli

import (
	"errors"
	"fmt"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/escape"
)

// hintError is an error with advice for users of the command line.
type hintError struct {
	err  error
	hint string
}

func (e *hintError) Error() string { return ErrorMessage(e.err) + " (" + e.hint + ")" }

func (e *hintError) Unwrap() error { return e.err }

// HintIf adds a hint to err if it matches target, and otherwise returns err unchanged. Nodes and
// libraries do not name flags in their errors, so a command uses it to point to its own.
func HintIf(err, target error, hint string) error {
	if !errors.Is(err, target) {
		return err
	}
	return &hintError{err: err, hint: hint}
}

// permissionHint returns a suffix for an error message that names the flag of 'muster token create'
// that grants a permission.
func permissionHint(permission auth.Permission, service string) string {
	switch {
	case permission == auth.Operator:
		return " (pass --tls-dir to use an operator certificate, or create a token with --operator)"
	case service == "":
		return fmt.Sprintf(" (pass --%s)", permission)
	default:
		return fmt.Sprintf(" (pass --%s %s)", permission, escape.Word(service))
	}
}
