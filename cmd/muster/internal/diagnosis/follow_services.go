package diagnosis

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
)

var errNoConditions = errors.New("nodes of version 0.1 do not report them; upgrade the cluster")

// serviceObserver sees the conditions of the services, and the lost instances of those in trouble.
// While all is well, it sends one request with a nearly empty response.
type serviceObserver struct {
	client      *apiclient.Client
	service, id string // the selection of the user; empty for all

	details map[string]serviceDetails // of the services that have lost instances or are tracked
}

// serviceDetails is what a condition does not tell. It is read again when the condition changes.
type serviceDetails struct {
	readAt    conditionKey
	instances map[string]state // by ID

	// hasVanished means that the service was down without an instance, and still has none. So nobody
	// has stopped it, and the node has only forgotten it.
	hasVanished bool

	wasOnlyCalled bool // it was down because calls to it failed, and has no instance
}

// conditionKey has the fields of a condition that change with the instances.
type conditionKey struct {
	condition            api.Condition
	cause                api.Cause
	message              string
	since                time.Time
	instances, receiving int
}

func keyOf(c api.ServiceCondition) conditionKey {
	return conditionKey{
		condition: c.Condition,
		cause:     c.Cause,
		message:   c.Message,
		since:     c.Since.UTC(),
		instances: c.Instances,
		receiving: c.Receiving,
	}
}

func (o *serviceObserver) observe(ctx context.Context, tracked []subject) (map[subject]state, error) {
	response, err := apiclient.Do(ctx, o.client, apiclient.ListConditions(o.service))
	if errors.Is(err, api.ErrPathNotFound) {
		return nil, errNoConditions
	}
	if err != nil {
		return nil, err
	}

	// A service that the node does not list is either working or gone.
	conditions := map[string]api.ServiceCondition{}
	trackedIDs := map[string][]string{}
	for _, s := range tracked {
		if s.service != "" {
			conditions[s.service] = api.ServiceCondition{Service: s.service, Condition: api.ConditionWorking}
			trackedIDs[s.service] = append(trackedIDs[s.service], s.id)
		}
	}
	for _, c := range response.Body.Services {
		if _, isTracked := conditions[c.Service]; isTracked || c.Condition.IsTrouble() {
			conditions[c.Service] = c
		}
	}

	known := o.details
	o.details = map[string]serviceDetails{}
	states := map[subject]state{}
	var readErr error
	for name, c := range conditions {
		details, err := o.detailsOf(ctx, c, known[name], len(trackedIDs[name]) > 0)
		o.details[name] = details
		if err != nil {
			readErr = err
			continue
		}
		maps.Copy(states, o.statesOf(c, details, trackedIDs[name]))
	}
	return states, readErr
}

// detailsOf returns the previous details if they still apply, are not needed, or can't be read.
func (o *serviceObserver) detailsOf(
	ctx context.Context, c api.ServiceCondition, previous serviceDetails, isTracked bool,
) (serviceDetails, error) {
	if c.Condition == api.ConditionUnknown || keyOf(c) == previous.readAt {
		return previous, nil
	}
	details := serviceDetails{readAt: keyOf(c)}
	hasNoInstance := c.Condition == api.ConditionDown && c.Instances == 0
	// Lost instances still receive traffic while self-preservation keeps them in discovery.
	mayHaveLostSome := c.Receiving+len(c.Idle) < c.Instances || c.Cause == api.CauseUnhealthy
	isNeeded := isTracked || mayHaveLostSome
	if hasNoInstance || !isNeeded {
		return details, nil
	}

	var err error
	if details.instances, err = readInstanceStates(ctx, o.client, c.Service); err != nil {
		return previous, err
	}
	hadNoInstance := previous.readAt.condition == api.ConditionDown && previous.readAt.instances == 0
	if hadNoInstance && len(details.instances) == 0 {
		details.wasOnlyCalled = previous.readAt.cause == api.CauseNotRegistered
		details.hasVanished = !details.wasOnlyCalled
	}
	return details, nil
}

// statesOf returns the states of a service and of its lost and tracked instances.
func (o *serviceObserver) statesOf(c api.ServiceCondition, d serviceDetails, trackedIDs []string) map[subject]state {
	states := map[subject]state{}
	if c.Condition == api.ConditionUnknown {
		return states
	}
	if o.id == "" {
		states[subject{noun: nounService, service: c.Service}] = serviceState(c, d)
		if c.Condition == api.ConditionDown {
			return states // The line about the service covers its instances.
		}
	}

	for _, id := range slices.Concat(trackedIDs, slices.Collect(maps.Keys(d.instances))) {
		isSelected := o.id == "" || o.id == id
		if id == "" || !isSelected {
			continue
		}
		s, isRegistered := d.instances[id]
		if !isRegistered {
			s = removedInstanceState(c.Service, id)
		}
		states[subject{noun: nounInstance, service: c.Service, id: id}] = s
	}
	return states
}

// serviceState displays the node's condition. Most causes of a degraded service are minor, because
// the lines about incidents, failovers and lost instances report them.
func serviceState(c api.ServiceCondition, d serviceDetails) state {
	s := state{severity: fine, kind: api.KindDown, since: c.Since}
	say := func(singular, plural string) {
		s.message = c.Service + " " + singular
		s.predicate = plural
		if c.Condition.IsTrouble() {
			s.message += ": " + c.Message
		}
	}
	switch {
	case c.Condition == api.ConditionDown:
		s.severity = failed
		say("is down", "are down")
	case c.Cause == api.CauseRejectedVersion:
		s.severity = impaired
		s.kind = api.KindDegraded
		say("is degraded", "have only rejected versions left")
	case c.Condition == api.ConditionDegraded:
		s.severity = minor
		s.isPatient = true // It is normal on the way from down to working.
		s.kind = api.KindDegraded
		say("is degraded", "are degraded")
	case c.Condition == api.ConditionMaintenance:
		say("is in maintenance", "are in maintenance")
	case c.Condition != api.ConditionWorking:
		s.severity = unknown // A later release has added the condition.
	case d.hasVanished:
		s.severity = forgotten
	case d.wasOnlyCalled:
		say("is no longer called", "are no longer called")
	case len(d.instances) == 0:
		say("was deregistered", "were deregistered")
	default:
		say("is working again", "are working again")
	}
	return s
}
