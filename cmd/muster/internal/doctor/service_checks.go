package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/escape"
)

// callCauses are the causes that checkCalls shows. checkSplits shows [api.CauseRejectedVersion], and
// checkInstances all others, including those of later releases.
var callCauses = []api.Cause{
	api.CauseCallsFailing, api.CauseVersionFailing, api.CauseInstanceFailing, api.CauseMissingReports,
}

// checkInstances shows the services whose condition is due to their instances. Like all checks of
// services, it only warns: scripts use the exit status of muster doctor to decide whether a node
// may be restarted, and a failing service is no reason against that.
func (s *survey) checkInstances() findings {
	if s.conditionsErr != nil {
		return s.skipWithoutConditions()
	}
	var f findings
	if place := s.conditions.FailedPlace; place != nil {
		f.add(Warning, "", cli.DescribeFailedPlace(place), "Check that "+string(place.Kind)+" before the services.")
	}
	f = append(f, s.showConditions("muster why %s", func(c api.ServiceCondition) bool {
		isShownElsewhere := c.Cause == api.CauseRejectedVersion || slices.Contains(callCauses, c.Cause)
		return !isFine(c) && !isShownElsewhere
	})...)
	return f.orOK("every service has an instance that receives traffic, or is in maintenance")
}

// checkCalls shows the services with failing calls, even if their condition has another main cause.
func (s *survey) checkCalls() findings {
	if s.conditionsErr != nil {
		return s.skipWithoutConditions()
	}
	f := s.showConditions("muster calls %s", func(c api.ServiceCondition) bool {
		failsTries := slices.ContainsFunc(c.FailedTries, func(i api.InstanceFailures) bool { return i.Failing })
		hasFailures := failsTries || c.FailedRatio > 0 || c.FailingVersion != ""
		if isFine(c) {
			return c.Service == s.conditions.CheckFirst // It fails few calls, but enough of one caller's.
		}
		return hasFailures || c.Cause == api.CauseStaleState || slices.Contains(callCauses, c.Cause)
	})
	return f.orOK("no service has a reported failure rate of 1%% or more")
}

func isFine(c api.ServiceCondition) bool {
	return c.Condition == api.ConditionWorking || c.Condition == api.ConditionMaintenance
}

func (s *survey) skipWithoutConditions() findings {
	if errors.Is(s.conditionsErr, api.ErrPathNotFound) {
		return skip("cannot tell, because nodes of version 0.1 do not report the conditions of services")
	}
	return skipUnread("the conditions of the services", s.conditionsErr)
}

// showConditions returns a warning for each selected service. The service to check first leads, and
// the worst conditions follow. Services of which the node says the same share a warning. The hints
// name a command, whose format takes a service.
func (s *survey) showConditions(command string, selects func(api.ServiceCondition) bool) (f findings) {
	services := slices.DeleteFunc(slices.Clone(s.conditions.Services), func(c api.ServiceCondition) bool {
		return !selects(c)
	})
	rank := func(c api.ServiceCondition) int {
		if c.Service == s.conditions.CheckFirst {
			return -1
		}
		return slices.Index(api.Conditions, c.Condition)
	}
	slices.SortStableFunc(services, func(a, b api.ServiceCondition) int { return cmp.Compare(rank(a), rank(b)) })

	for len(services) > 0 {
		first := services[0]
		var names []string
		for len(services) > 0 && rank(services[0]) == rank(first) && saysTheSame(services[0], first) {
			names = append(names, services[0].Service)
			services = services[1:]
		}
		message := fmt.Sprintf("%s: %s: %s", listOf(names), first.Condition, escape.Line(first.Message))
		f.add(Warning, "", message, s.adviceFor(first, command))
	}
	return f.limited("problems", "Run 'muster services' to see the conditions of all services.")
}

func saysTheSame(a, b api.ServiceCondition) bool {
	return a.Message == b.Message && slices.Equal(a.CausedBy, b.CausedBy)
}

func (s *survey) adviceFor(c api.ServiceCondition, command string) string {
	run := "Run '" + escape.Command(command, c.Service) + "' for details."
	switch {
	case c.Service == s.conditions.CheckFirst:
		return "Check " + c.Service + " first. " + run
	case len(c.CausedBy) > 0:
		return "It probably only passes on the errors of " + listOf(c.CausedBy) + ". " + run
	case c.Condition == api.ConditionUnknown:
		return "Fix any problems with the nodes, and run 'muster doctor' again in a minute."
	default:
		return run
	}
}

func (s *survey) checkWeights() (f findings) {
	if s.servicesErr != nil {
		return skipUnread("the services", s.servicesErr)
	}
	var mixed []string
	for _, service := range s.services {
		if service.MixedWeights {
			mixed = append(mixed, service.Name)
		}
	}
	if len(mixed) > 0 {
		const problem = "instances with Consul's default weight (1) receive only 1% as much traffic " +
			"as instances with Muster's default (100)"
		const advice = "If this is not intended, give all instances the same weight. Either set Weights.Passing " +
			"to 100 when registering through the Consul API, or set the weight of the other instances to 1."
		f.add(Warning, "", problem+"; affected services: "+listOf(mixed), advice)
	}
	return f.orOK("no service has a mix of instances with weight 1 (Consul's default) and 100 (Muster's default)")
}
