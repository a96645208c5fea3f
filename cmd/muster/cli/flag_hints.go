package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/musterhq/muster/auth"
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
// that grants a permission. The argument has the format of [auth.Permission.On]. If it is empty, so
// is the result.
func permissionHint(missing string) string {
	permission, target, _ := strings.Cut(missing, " on ")
	service, isOneService := strings.CutPrefix(target, "service ")
	switch {
	case missing == "":
		return ""
	case permission == string(auth.Operator):
		return " (pass --tls-dir to use an operator certificate, or create a token with --operator)"
	case isOneService:
		return fmt.Sprintf(" (pass --%s %s)", permission, service)
	case target != "":
		return fmt.Sprintf(" (pass --%s '*')", permission)
	default:
		return fmt.Sprintf(" (pass --%s)", permission)
	}
}
