package files

import (
	"errors"
	"fmt"
	"strings"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

// checkConflicts returns a [fault.ErrConflict] with all entries that somebody else has registered.
func checkConflicts(plan registrar.Plan) error {
	var lines []string
	for _, c := range plan {
		if conflict, ok := errors.AsType[*registrar.ConflictError](c.Err); ok {
			lines = append(lines, fmt.Sprintf("%s: %s", c.Origin, conflict))
			lines = append(lines, howToTakeOver(conflict.Other, &c.Instance)...)
		}
	}
	if len(lines) == 0 {
		return nil
	}
	return fault.Conflictf("nothing was written; remove these entries, or take them over:\n%s",
		strings.Join(lines, "\n"))
}

// howToTakeOver returns indented lines that say how the wanted instance can replace the other one.
func howToTakeOver(other, wanted *registry.Instance) []string {
	deregister := fmt.Sprintf("run 'muster deregister %s %s', and apply again", other.Service, other.ID)
	if other.Lease != nil {
		return []string{"  to take it over, stop what sends its heartbeats, " + deregister}
	}

	withoutGap := fmt.Sprintf("repeat its 'muster register' with --meta %s=%s, and apply again",
		registrar.OwnerKey, wanted.Metadata[registrar.OwnerKey])
	if strings.HasPrefix(other.Metadata[registrar.OwnerKey], ownerPrefix) {
		withoutGap = "remove it from the other owner's file, and apply all files of both owners with --prune"
	}
	if other.ID != wanted.ID {
		withoutGap = fmt.Sprintf("give the entry the id %s, %s", other.ID, withoutGap)
	}
	return []string{"  to take it over, " + deregister, "  or, without a gap in discovery, " + withoutGap}
}
