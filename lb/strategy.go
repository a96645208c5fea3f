package lb

import (
	"fmt"
	"strings"
	"time"
)

// strategy creates the picker for a list of endpoints. The caller holds the lock of the session.
type strategy struct {
	name      string
	newPicker func(s *session, pool poolKey, endpoints []*endpoint) picker
}

var strategies = []strategy{
	{"adaptive", newAdaptive},
	{"round-robin", newRoundRobin},
	{"random", newRandom},
	{"weighted", newWeighted},
	{"least-connections", newLeastConnections},
	{"rendezvous", newRendezvous},
}

// picker is a strategy for one list of endpoints. It is safe for concurrent use. Its method can return nil if it finds only
// endpoints that were tried, even if there are others.
type picker interface {
	pick(q Query, now time.Duration) *endpoint
}

// unlessIn returns the endpoint, or nil if it was tried.
func (e *endpoint) unlessIn(tried *Tried) *endpoint {
	if tried.Has(e.id) {
		return nil
	}
	return e
}

// Strategies returns the names of the strategies. The first one is the default of package client/mesh.
func Strategies() (names []string) {
	for _, s := range strategies {
		names = append(names, s.name)
	}
	return names
}

func strategyByName(name string) (strategy, error) {
	for _, s := range strategies {
		if s.name == name {
			return s, nil
		}
	}
	known := strings.Join(Strategies(), ", ")
	return strategy{}, fmt.Errorf("%w: unknown strategy %q: use one of %s", ErrInvalid, name, known)
}
