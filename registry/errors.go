package registry

import (
	"errors"
	"fmt"
)

// The errors of the registry. The Go SDK returns the same ones, so [errors.Is] works with both.
var (
	ErrInvalid            = errors.New("invalid")
	ErrServiceNotFound    = errors.New("service not found")
	ErrInstanceNotFound   = errors.New("instance not found")
	ErrCheckNotFound      = errors.New("check not found")
	ErrPolicyNotFound     = errors.New("policy not found")
	ErrRolloutNotFound    = errors.New("rollout not found")
	ErrNoHealthyInstances = errors.New("no healthy instances")
	ErrPreconditionFailed = errors.New("precondition failed")
	ErrSuperseded         = errors.New("a newer process has registered the instance")
)

// InvalidError reports a field that breaks a rule. It matches [ErrInvalid].
type InvalidError struct {
	Field  string // as in JSON, for example "checks[0].interval"
	Reason string
}

func (e *InvalidError) Error() string { return e.Field + ": " + e.Reason }

// Is reports whether the target is [ErrInvalid].
func (e *InvalidError) Is(target error) bool { return target == ErrInvalid }

func invalid(field, format string, args ...any) error {
	return &InvalidError{Field: field, Reason: fmt.Sprintf(format, args...)}
}

func serviceNotFound(name string) error {
	return fmt.Errorf("%w: %q", ErrServiceNotFound, name)
}

// NoHealthyInstances returns the error of a discovery that finds only instances which are not
// discoverable. It matches [ErrNoHealthyInstances]. Its message has the number of instances, and
// says why the example is not discoverable.
func NoHealthyInstances(service string, instances int, example *Instance) error {
	const maxProblemBytes = 256
	return fmt.Errorf("%w: service %q, %d registered, for example %q: %s",
		ErrNoHealthyInstances, service, instances, example.ID, truncate(example.Problem(), maxProblemBytes))
}

func instanceNotFound(service, id string) error {
	return fmt.Errorf("%w: %q of service %q", ErrInstanceNotFound, id, service)
}
