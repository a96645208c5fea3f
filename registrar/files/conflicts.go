package files

import (
	"errors"
	"fmt"
	"strings"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

// ConflictsError is returned by [Set.Apply] if entries are already registered by another owner, an
// application or an operator. It matches [fault.ErrConflict].
type ConflictsError struct{ Conflicts []Conflict }

// Conflict is an entry that collides with an instance that belongs to someone else.
type Conflict struct {
	Entry registrar.Entry
	Other *registry.Instance
}

// String returns the location of the entry and who registered the other instance.
func (c Conflict) String() string { return fmt.Sprintf("%s: %s", c.Entry.Origin, c.Entry.Err) }

// IsBetweenFiles reports whether the other instance was also registered from a file.
func (c Conflict) IsBetweenFiles() bool {
	return strings.HasPrefix(c.Other.Metadata[registrar.OwnerKey], ownerPrefix)
}

func (e *ConflictsError) Error() string {
	lines := make([]string, 0, len(e.Conflicts))
	for _, c := range e.Conflicts {
		lines = append(lines, c.String())
	}
	return strings.Join(lines, "\n")
}

// Unwrap returns [fault.ErrConflict].
func (e *ConflictsError) Unwrap() error { return fault.ErrConflict }

// checkConflicts returns a [ConflictsError] if the plan contains any conflicts.
func checkConflicts(plan registrar.Plan) error {
	var conflicts []Conflict
	for _, c := range plan {
		if conflict, ok := errors.AsType[*registrar.ConflictError](c.Err); ok {
			conflicts = append(conflicts, Conflict{Entry: c.Entry, Other: conflict.Other})
		}
	}
	if len(conflicts) == 0 {
		return nil
	}
	return &ConflictsError{Conflicts: conflicts}
}
