package diagnosis

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/registry"
)

// readInstanceStates returns the states of the instances of a service by ID.
func readInstanceStates(ctx context.Context, client *apiclient.Client, service string) (map[string]state, error) {
	// The reads are linearizable, so that they are not older than the condition.
	query := apiclient.Query{Status: registry.StatusAny, Linearizable: true}
	found, err := apiclient.Do(ctx, client, apiclient.Discover(service, query))
	if err != nil && !errors.Is(err, registry.ErrServiceNotFound) {
		return nil, err
	}

	// An instance that warms up fails its checks too. Only the history shows that it never passed.
	isStarting := map[string]bool{}
	failsWhileRunning := func(i *registry.Instance) bool { return i.Status == registry.Unhealthy && !i.Expired }
	if slices.ContainsFunc(found.Body.Instances, failsWhileRunning) {
		const recent = 100
		query := apiclient.TransitionQuery{Service: service, Limit: recent, Linearizable: true}
		history, err := apiclient.Do(ctx, client, apiclient.GetTransitions(query))
		if err != nil {
			return nil, err
		}
		for _, t := range slices.Backward(history.Body.Transitions) {
			switch i := t.Instance; {
			case i == nil:
			case i.To == string(registry.Healthy):
				delete(isStarting, i.ID)
			case i.Cause == "registered":
				isStarting[i.ID] = true
			}
		}
	}

	states := map[string]state{}
	for _, i := range found.Body.Instances {
		states[i.ID] = instanceState(i, isStarting[i.ID])
	}
	return states, nil
}

func instanceState(i *registry.Instance, isStarting bool) state {
	s := state{severity: fine, kind: api.KindUnhealthy, address: i.Address, since: i.StatusSince.Time()}
	name := i.ID
	if name != cli.AddressOf(i) {
		name += " at " + i.Address
	}
	say := func(singular, plural string) {
		s.message = fmt.Sprintf("%s: %s %s", i.Service, name, singular)
		s.predicate = plural
	}
	switch {
	case i.Maintenance.Enabled:
		say("is in maintenance", "are in maintenance")
	case i.Expired:
		s.severity = failed
		say("has stopped sending heartbeats", "are unhealthy")
	case i.Status == registry.Unhealthy, i.Preserved():
		s.severity = failed
		s.isPatient = isStarting
		say("is unhealthy", "are unhealthy")
	case i.Status == registry.Healthy:
		say("is healthy again", "are healthy again")
	default:
		s.severity = unknown
	}
	return s
}

func removedInstanceState(service, id string) state {
	return state{
		severity:  fine,
		kind:      api.KindUnhealthy,
		message:   fmt.Sprintf("%s: %s is no longer registered", service, id),
		predicate: "are no longer registered",
	}
}
