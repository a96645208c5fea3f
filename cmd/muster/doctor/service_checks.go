package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/sitecopy"
)

const (
	// maxNamedServices limits how many services one check names.
	maxNamedServices = 10

	// forgottenAfter is how long a split must be unchanged to count as a forgotten release.
	forgottenAfter = 24 * time.Hour

	// allCalls is the share of all calls, in percent.
	// It is the rest of a split in which no listed version has a share.
	allCalls = 100
)

// listOf joins the names of services, up to maxNamedServices.
func listOf(services []string) string {
	if more := len(services) - maxNamedServices; more > 0 {
		return fmt.Sprintf("%s, and %d more", strings.Join(services[:maxNamedServices], ", "), more)
	}
	return strings.Join(services, ", ")
}

// checkInstances reports the services that have instances, but no healthy one. If all instances of a
// service are in maintenance, that is intended. Like [survey.checkCalls], it only warns.
func (s *survey) checkInstances() (f findings) {
	if s.servicesErr != nil || !s.cluster.Writes.Available {
		return skip("the services could not be listed")
	}
	var down []string
	for _, service := range s.services {
		if service.Healthy == 0 && service.Maintenance < service.Instances {
			down = append(down, service.Name)
		}
	}
	if len(down) > 0 {
		f.add(Warning, "", "no instance is healthy in "+listOf(down),
			fmt.Sprintf("Callers find no instance. Run 'muster why %s' for the cause.", down[0]))
	}
	return f.orOK("each registered service has a healthy instance, or is in maintenance")
}

func (s *survey) checkWeights() (f findings) {
	if s.servicesErr != nil || !s.cluster.Writes.Available {
		return skip("the services could not be listed")
	}
	var mixed []string
	for _, service := range s.services {
		if service.MixedWeights {
			mixed = append(mixed, service.Name)
		}
	}
	if len(mixed) > 0 {
		const problem = "an instance with Consul's default weight 1 gets a hundredth of the calls " +
			"of one with Muster's default 100"
		const advice = "Unless that is intended, set Weights.Passing to 100 in the registrations " +
			"through Consul's API, or give the other instances the weight 1."
		f.add(Warning, "", problem+", in "+listOf(mixed), advice)
	}
	return f.orOK("no service mixes the default weights of Consul and Muster")
}

// checkCalls reports the services whose calls fail. It only warns: scripts use the exit status of
// muster doctor to decide whether a node may be restarted, and a failing service is no reason
// against that.
func (s *survey) checkCalls() (f findings) {
	if s.callsErr != nil || !s.cluster.Writes.Available {
		return skip("the calls could not be listed")
	}
	slices.SortStableFunc(s.calls.Services, func(a, b api.ServiceCalls) int { return cmp.Compare(b.Failed, a.Failed) })
	for _, service := range s.calls.Services {
		if problem := service.Problem(); problem != "" {
			f.add(Warning, "", service.Service+": "+escape.Line(problem),
				fmt.Sprintf("Run 'muster calls %s' for details.", service.Service))
		}
	}
	switch more := len(f) - maxNamedServices; {
	case more > 0:
		f = f[:maxNamedServices]
		f.add(Warning, "", fmt.Sprintf("further services with failures: %d", more), "Run 'muster calls' to see all.")
	case len(f) == 0 && len(s.calls.MissingNodes) > 0:
		return skip("the call reports of " + strings.Join(s.calls.MissingNodes, ", ") + " are missing")
	case len(s.calls.Services) == 0:
		return f.orOK("no calls were reported")
	}
	return f.orOK("less than 1%% of the calls to each service fail")
}

// checkSplits finds releases that were left unfinished, with a manual split or with automatic rollouts.
// It ignores splits with only shares of 0, because a finished release leaves such a split.
func (s *survey) checkSplits() (f findings) {
	if s.policiesErr != nil || !s.cluster.Writes.Available {
		return skip("the policies could not be listed")
	}
	for _, p := range s.policies.Policies {
		age := time.Since(p.SplitSince.Time())
		hasShares := p.Split.Rest() < allCalls
		if hasShares && age > forgottenAfter {
			message := fmt.Sprintf("%s: the split %s has not changed for %.0f hours", p.Service, p.Split, age.Hours())
			f.add(Warning, "", message,
				fmt.Sprintf("Finish the release, and remove the shares with 'muster split %s --clear'.", p.Service))
		}
		report := func(problem, advice string) {
			if problem != "" {
				f.add(Warning, "", p.Service+": "+escape.Line(problem), advice)
			}
		}
		report(rolloutProblem(p, s.instances[p.Service], s.running[p.Service]))
		report(rejectedInstances(p, s.instances[p.Service]))
	}
	if more := len(f) - maxNamedServices; more > 0 {
		f = f[:maxNamedServices]
		f.add(Warning, "", fmt.Sprintf("further services with an unfinished release: %d", more),
			"Run 'muster policy' to see all splits and automatic rollouts.")
	}
	return f.orOK("no release was left unfinished")
}

// rolloutProblem returns empty strings if the automatic rollouts of a service need no attention. The
// last argument is zero unless a rollout is running.
func rolloutProblem(p *registry.Policy, all []*registry.Instance, running api.Rollout) (problem, advice string) {
	healthy := slices.DeleteFunc(slices.Clone(all), func(i *registry.Instance) bool { return !i.Discoverable() })
	var accepted, rejected []string
	for _, r := range p.Rollouts {
		switch {
		case !slices.ContainsFunc(healthy, func(i *registry.Instance) bool { return i.Version() == r.Version }):
		case r.State.Accepted():
			accepted = append(accepted, r.Version)
		case r.State == registry.RolloutRolledBack:
			rejected = append(rejected, r.Version)
		}
	}
	isUsable := func(i *registry.Instance) bool { return !p.Rollouts.IsRejected(i.Version()) }
	age := time.Since(running.StartedAt.Time())
	switch {
	case len(rejected) > 0 && !slices.ContainsFunc(healthy, isUsable):
		return "all calls go to a rejected version, because no other one is healthy: " + strings.Join(rejected, ", "),
			fmt.Sprintf("Deploy an accepted version or a fix. If the rollback was a mistake, "+
				"run 'muster rollout promote %s VERSION'.", p.Service)
	case running.Progress != nil && running.Warning != "" && age > p.RolloutDuration():
		return fmt.Sprintf("%s has had no verdict for %s: %s",
				running.Version, registry.Duration(age.Round(time.Second)), running.Warning),
			fmt.Sprintf("Run 'muster why %s' to see what happened to the instances.", p.Service)
	case len(accepted) > 1 && p.Rollouts.Running() == nil:
		return "the accepted versions " + strings.Join(accepted, ", ") + " share the calls, and no rollout is running",
			fmt.Sprintf("Unless a deploy is under way, stop the instances of the unwanted version, "+
				"or take it out with 'muster rollout abort %s VERSION'.", p.Service)
	}
	return "", ""
}

// rejectedInstances returns empty strings unless instances of rejected versions run without getting calls.
// They are held if they were not ready before the rejection, so their supervisor may be restarting them in vain.
func rejectedInstances(p *registry.Policy, instances []*registry.Instance) (problem, advice string) {
	var names []string
	var version string
	hasAlternative := false
	for _, i := range instances {
		switch {
		case !p.Rollouts.IsRejected(i.Version()):
			hasAlternative = hasAlternative || i.Discoverable()
		case !i.Expired && !i.Maintenance.Enabled && sitecopy.Site(i.ID) == "":
			version = i.Version()
			names = append(names, fmt.Sprintf("%s (version %s)", i.ID, version))
		}
	}
	if len(names) == 0 || !hasAlternative { // Without an alternative, they get the calls.
		return "", ""
	}
	return "instances of a rejected version are held out of service, and add no capacity: " + listOf(names),
		fmt.Sprintf("Deploy an accepted version or a fix in their place, or stop them. If the rollback was a "+
			"mistake, run 'muster rollout retry %s %s'.", p.Service, escape.Line(version))
}
