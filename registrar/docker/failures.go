package docker

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// maxFailureTime is how long the engine may fail before the sync ends. Until then, heartbeats keep
// instances healthy that may be gone. And a sync in a container sees a new socket only after a
// restart, because its mount still has the old one.
const maxFailureTime = 2 * time.Minute

// ErrGaveUp means that the sync must exit, so that its supervisor starts it again.
var ErrGaveUp = errors.New("giving up after two minutes of container engine errors")

// recordFailure makes the next try begin from scratch, or returns [ErrGaveUp].
func (e *Engine) recordFailure(failure error) error {
	if e.failingSince.IsZero() {
		e.failingSince = time.Now()
	}
	if time.Since(e.failingSince) >= maxFailureTime {
		return fmt.Errorf("%w: %w", ErrGaveUp, failure)
	}

	// A client keeps its connections and its version of the API. If there is no new one, for
	// example while its certificate is replaced, the old one gets another try.
	if library, err := e.newClient(); err == nil {
		e.Close()
		e.api = newEngineAPI(library)
	}
	e.scheduleAllInspections()
	return nil
}

// inspectionFailure returns an error if there are containers, and none of them can be inspected.
func (e *Engine) inspectionFailure() (failure error) {
	for _, id := range slices.Sorted(maps.Keys(e.containers)) {
		c := e.containers[id]
		if c.err == nil {
			return nil
		}
		if !errors.Is(c.err, errNotFound) {
			failure = fmt.Errorf("every container inspection failed: %w", c.err)
		}
	}
	return failure
}
