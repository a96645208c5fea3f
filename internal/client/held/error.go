package held

import (
	"fmt"
	"time"

	"github.com/musterhq/muster/registry"
)

// Error is the SDK's HoldError for the packages that the SDK imports. The SDK documents the fields.
type Error struct {
	Service, Version  string
	State             registry.RolloutState
	Pending           bool
	Elapsed, Duration time.Duration
	Detail            string
}

func (e Error) Error() string {
	text := fmt.Sprintf("%s %s is the canary and is waiting to be accepted or rejected", e.Service, e.Version)
	switch {
	case registry.ValidateVersion(e.Version) != nil:
		text = e.Service + " is treated as rejected, because its version cannot be rolled out"
	case e.State == registry.RolloutRolledBack:
		text = fmt.Sprintf("%s %s was rejected", e.Service, e.Version)
	}
	if e.Detail == "" {
		return text
	}
	return text + ": " + e.Detail
}
