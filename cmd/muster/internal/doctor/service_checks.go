package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/internal/registry/eligible"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/registry"
)

const (
	// maxNamedServices limits how many services one check names.
	maxNamedServices = 10

	// staleSplitAge is how long a split must be unchanged to count as a forgotten release.
	staleSplitAge = 24 * time.Hour

	// fullShare is the share of all calls, in percent.
	// It is the rest of a split in which no listed version has a share.
	fullShare = 100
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
		return skip("could not list services")
	}
	var down []string
	for _, service := range s.services {
		if service.Healthy == 0 && service.Maintenance < service.Instances {
			down = append(down, service.Name)
		}
	}
	if len(down) > 0 {
		f.add(Warning, "", "services with no healthy instances: "+listOf(down),
			fmt.Sprintf("Run '%s' to find the cause. Calls may still succeed: "+
				"if the leases have merely expired, proxies and SDK clients keep using the last known instances.",
				escape.Command("muster why %s", down[0])))
	}
	return f.orOK("every registered service has a healthy instance or is in maintenance")
}

func (s *survey) checkWeights() (f findings) {
	if s.servicesErr != nil || !s.cluster.Writes.Available {
		return skip("could not list services")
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

// checkCalls reports the services whose calls fail. It only warns: scripts use the exit status of
// muster doctor to decide whether a node may be restarted, and a failing service is no reason
// against that.
func (s *survey) checkCalls() (f findings) {
	if s.callsErr != nil || !s.cluster.Writes.Available {
		return skip("could not fetch call statistics")
	}
	slices.SortStableFunc(s.calls.Services, func(a, b api.ServiceCalls) int {
		return cmp.Compare(b.FailedRatio, a.FailedRatio)
	})
	for _, service := range s.calls.Services {
		if problem := service.Problem(); problem != "" {
			f.add(Warning, "", service.Service+": "+escape.Line(problem),
				fmt.Sprintf("Run '%s' for details.", escape.Command("muster calls %s", service.Service)))
		}
	}
	if more := len(f) - maxNamedServices; more > 0 {
		f = f[:maxNamedServices]
		f.add(Warning, "", fmt.Sprintf("additional services with failures: %d", more),
			"Run 'muster calls' for the full list.")
	}
	switch {
	case len(s.calls.IncompleteNodes) > 0:
		f.add(Warning, "", "call statistics are incomplete, because there is no room for all reports on "+
			strings.Join(s.calls.IncompleteNodes, ", "),
			"This check, 'muster calls' and the dashboard can miss failing services. Rollouts and incidents "+
				"still count every call, so use 'muster why' or the metrics of the proxies.")
	case len(f) == 0 && len(s.calls.MissingNodes) > 0:
		return skip("missing call reports from " + strings.Join(s.calls.MissingNodes, ", "))
	case len(s.calls.Services) == 0:
		return f.orOK("no calls were reported")
	}
	return f.orOK("every service has a failure rate below 1%%")
}

// checkSplits finds releases that were left unfinished, with a manual split or with automatic rollouts.
// It ignores splits with only shares of 0, because a finished release leaves such a split.
func (s *survey) checkSplits() (f findings) {
	if s.policiesErr != nil || !s.cluster.Writes.Available {
		return skip("could not list policies")
	}
	for _, p := range s.policies.Policies {
		age := time.Since(p.SplitSince.Time())
		hasShares := p.Split.UnlistedShare() < fullShare
		if hasShares && age > staleSplitAge {
			message := fmt.Sprintf("%s: the traffic split (%s) has not changed for %.0f hours",
				p.Service, p.Split, age.Hours())
			f.add(Warning, "", message,
				fmt.Sprintf("Finish the release, then remove the split with '%s'.",
					escape.Command("muster split %s --clear", p.Service)))
		}
		report := func(problem, advice string) {
			if problem != "" {
				f.add(Warning, "", p.Service+": "+escape.Line(problem), advice)
			}
		}
		report(rolloutProblem(p, s.instances[p.Service], s.running[p.Service]))
		report(rejectedInstances(p, s.instances[p.Service]))
		report(versionProblem(p, s.instances[p.Service]))
	}
	if more := len(f) - maxNamedServices; more > 0 {
		f = f[:maxNamedServices]
		f.add(Warning, "", fmt.Sprintf("additional splits and rollouts that need attention: %d", more),
			"Run 'muster policy' to see all splits and automatic rollouts.")
	}
	return f.orOK("no splits or rollouts need attention")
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
		const problem = "no other version is healthy, so all traffic is going to a rejected version: "
		return problem + strings.Join(rejected, ", "),
			fmt.Sprintf("Deploy an accepted version or a fix. If the rollback was a mistake, run '%s'.",
				escape.Command("muster rollout promote %s VERSION", p.Service))
	case running.Progress != nil && running.Warning != "" && age > p.RolloutDuration():
		return fmt.Sprintf("the rollout of version %s is still undecided after %s: %s",
				running.Version, registry.Duration(age.Round(time.Second)), running.Warning),
			fmt.Sprintf("Run '%s' to see what happened to the instances.", escape.Command("muster why %s", p.Service))
	case len(accepted) > 1 && p.Rollouts.Running() == nil:
		return "no rollout is running, but several accepted versions are serving traffic: " +
				strings.Join(accepted, ", "),
			fmt.Sprintf("Unless a deployment is in progress, stop the instances of the unwanted version, "+
				"or reject it with '%s'.", escape.Command("muster rollout abort %s VERSION", p.Service))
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
	return "instances of a rejected version are running but receive no traffic: " + listOf(names),
		fmt.Sprintf("Stop these instances, or redeploy them with a working version. If the rollback was a "+
			"mistake, run '%s'.", escape.Command("muster rollout retry %s %s", p.Service, version))
}

// versionProblem returns empty strings unless running instances escape the automatic rollouts of their
// service, or can't pass them.
func versionProblem(p *registry.Policy, instances []*registry.Instance) (problem, advice string) {
	var invalid, missing []string
	hasVersions := false
	for _, i := range instances {
		switch {
		case i.Expired, sitecopy.Site(i.ID) != "", p.RolloutDuration() == 0:
		case eligible.VersionProblem(p, i) != nil:
			invalid = append(invalid, i.ID)
		case i.Version() == "":
			missing = append(missing, i.ID)
		default:
			hasVersions = true
		}
	}
	advice = "Set the metadata key 'version' of these instances to the version of the application."
	switch {
	case len(invalid) > 0:
		return "instances are treated as rejected, because their version is empty, too long or not printable: " +
			listOf(invalid), advice
	case len(missing) > 0 && hasVersions:
		return "instances without a version receive traffic without a rollout: " + listOf(missing), advice
	}
	return "", ""
}
