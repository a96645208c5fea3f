package registry

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// maxSuperseded limits [Instance.Superseded]. A few are enough, because a process notices its
// successor with its next heartbeat.
const maxSuperseded = 4

// Supersedes reports whether the instance belongs to another process than the one with the given
// registration ID. It returns false if that ID is empty, or if the instance has no registration ID.
func (i *Instance) Supersedes(registrationID string) bool {
	if registrationID == "" || i.RegistrationID == "" {
		return false
	}
	return registrationID != i.RegistrationID
}

// VerifyProcess returns an [ErrSuperseded] that names the newer process if [Instance.Supersedes] is
// true.
func (i *Instance) VerifyProcess(registrationID string) error {
	if i.Supersedes(registrationID) {
		return superseded(i)
	}
	return nil
}

// setRegistrationIDs sets the registration IDs of an instance that replaces old, which may be nil.
func (i *Instance) setRegistrationIDs(old *Instance) error {
	switch {
	case old == nil:
		i.Superseded = nil
	case slices.Contains(old.Superseded, i.RegistrationID):
		return superseded(old)
	case old.Supersedes(i.RegistrationID):
		kept := min(len(old.Superseded), maxSuperseded-1)
		i.Superseded = append([]string{old.RegistrationID}, old.Superseded[:kept]...)
	default:
		i.RegistrationID = cmp.Or(i.RegistrationID, old.RegistrationID)
		i.Superseded = old.Superseded
	}
	// A decoded string shares its memory with the whole registration, which later versions must not
	// keep alive.
	i.RegistrationID = strings.Clone(i.RegistrationID)
	return nil
}

func superseded(i *Instance) error {
	return fmt.Errorf("%w: %q of service %q, at address %s and port %d; "+
		"processes that run side by side need different ids",
		ErrSuperseded, i.ID, i.Service, i.Address, i.Port)
}
