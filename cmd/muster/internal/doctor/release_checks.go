package doctor

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/internal/registry/eligible"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/registry"
)

const (
	// staleSplitAge is how long a split must be unchanged to count as a forgotten release.
	staleSplitAge = 24 * time.Hour

	// fullShare is the share of all calls, in percent.
	// It is the rest of a split in which no listed version has a share.
	fullShare = 100

	setVersionAdvice = "Set the metadata key 'version' of these instances to the version of the application."
)

// readRollouts sets the fields instances and running. It sends no request for a service that runs a
// single version and has no rollout in progress.
func (s *survey) readRollouts(ctx context.Context) error {
	s.instances = map[string][]*registry.Instance{}
	for _, service := range s.services {
		if !service.MixedVersions {
			continue
		}
		name := registry.FoldName(service.Name)
		found, err := get(ctx, s.client, apiclient.Discover(name, apiclient.Query{Status: registry.StatusAny}))
		if err != nil && !errors.Is(err, registry.ErrServiceNotFound) {
			return err
		}
		s.instances[name] = found.Instances
	}

	s.running = map[string]api.Rollout{}
	for _, p := range s.policies.Policies {
		if canary := p.Rollouts.Running(); canary != nil {
			rollout, err := get(ctx, s.client, apiclient.GetRollout(p.Service, canary.Version))
			if err != nil {
				return err
			}
			s.running[p.Service] = rollout
		}
	}
	return nil
}

// checkSplits finds releases that were left unfinished, with a manual split or with automatic rollouts.
func (s *survey) checkSplits() (f findings) {
	for _, err := range []error{s.policiesErr, s.servicesErr, s.rolloutsErr} {
		if err != nil {
			return skipUnread("the splits and rollouts", err)
		}
	}
	conditions := map[string]api.ServiceCondition{}
	for _, c := range s.conditions.Services {
		conditions[c.Service] = c
	}
	for _, p := range s.policies.Policies {
		r := release{
			policy:    p,
			condition: conditions[p.Service],
			instances: s.instances[p.Service],
			running:   s.running[p.Service],
		}
		report := func(problem, advice string) {
			if problem == "" {
				return
			}
			if p.Service == s.conditions.CheckFirst && r.condition.Cause == api.CauseRejectedVersion {
				advice = "Check " + p.Service + " first. " + advice
			}
			f.add(Warning, "", p.Service+": "+escape.Line(problem), advice)
		}
		report(r.staleSplit())
		report(r.rolloutProblem())
		report(r.rejectedInstances())
		report(r.missingVersions())
	}
	if len(f) == 0 && s.conditionsErr != nil {
		return s.skipWithoutConditions()
	}
	f = f.limited("splits and rollouts that need attention",
		"Run 'muster policy' to see all splits and automatic rollouts.")
	return f.orOK("no splits or rollouts need attention")
}

// release is what the survey knows about the versions of a service. Its methods return a problem
// and the advice for it, or empty strings.
type release struct {
	policy    *registry.Policy
	condition api.ServiceCondition // zero if the service is plainly working
	instances []*registry.Instance // nil unless it has automatic rollouts and their versions differ
	running   api.Rollout          // zero unless a rollout is running
}

// staleSplit ignores a split with only shares of 0, because a finished release leaves one.
func (r release) staleSplit() (problem, advice string) {
	p := r.policy
	age := time.Since(p.SplitSince.Time())
	if p.Split.UnlistedShare() >= fullShare || age <= staleSplitAge {
		return "", ""
	}
	return fmt.Sprintf("the traffic split (%s) has not changed for %.0f hours", p.Split, age.Hours()),
		fmt.Sprintf("Finish the release, then remove the split with '%s'.",
			escape.Command("muster split %s --clear", p.Service))
}

func (r release) rolloutProblem() (problem, advice string) {
	p := r.policy
	var accepted []string
	for _, rollout := range p.Rollouts {
		serves := func(i *registry.Instance) bool {
			return i.Version() == rollout.Version && i.Discoverable() && r.condition.Idle[i.ID] == ""
		}
		if rollout.State.Accepted() && slices.ContainsFunc(r.instances, serves) {
			accepted = append(accepted, rollout.Version)
		}
	}
	age := time.Since(r.running.StartedAt.Time())
	isOverdue := r.running.Progress != nil && age > p.RolloutDuration()
	switch {
	case r.condition.Cause == api.CauseRejectedVersion:
		return fmt.Sprintf("%s: %s", r.condition.Condition, r.condition.Message),
			fmt.Sprintf("Deploy an accepted version or a fix. If the rollback was a mistake, run '%s'.",
				escape.Command("muster rollout promote %s VERSION", p.Service))
	case isOverdue && r.running.Warning != "":
		return fmt.Sprintf("the rollout of version %s is still undecided after %s: %s",
				r.running.Version, registry.Duration(age.Round(time.Second)), r.running.Warning),
			fmt.Sprintf("Run '%s' to see what happened to the instances.", escape.Command("muster why %s", p.Service))
	case len(accepted) > 1 && p.Rollouts.Running() == nil:
		return "no rollout is running, but several accepted versions are serving traffic: " +
				strings.Join(accepted, ", "),
			fmt.Sprintf("Unless a deployment is in progress, stop the instances of the unwanted version, "+
				"or reject it with '%s'.", escape.Command("muster rollout abort %s VERSION", p.Service))
	}
	return "", ""
}

// rejectedInstances names the instances at this site that the node calls [api.IdleRejected]. They
// are held if they were not ready before the rejection, so their supervisor may be restarting them
// in vain.
func (r release) rejectedInstances() (problem, advice string) {
	var invalid, rolledBack []string
	var version string
	for _, i := range r.instances {
		switch {
		case r.condition.Idle[i.ID] != api.IdleRejected, sitecopy.Site(i.ID) != "":
		case eligible.VersionProblem(r.policy, i) != nil:
			invalid = append(invalid, i.ID)
		default:
			version = i.Version()
			rolledBack = append(rolledBack, fmt.Sprintf("%s (version %s)", i.ID, version))
		}
	}
	switch {
	case len(invalid) > 0:
		return "instances are treated as rejected, because their version is empty, too long or not printable: " +
			listOf(invalid), setVersionAdvice
	case len(rolledBack) > 0:
		return "instances of a rejected version are running but receive no traffic: " + listOf(rolledBack),
			fmt.Sprintf("Stop these instances, or redeploy them with a working version. If the rollback was a "+
				"mistake, run '%s'.", escape.Command("muster rollout retry %s %s", r.policy.Service, version))
	}
	return "", ""
}

// missingVersions names the running instances that escape the automatic rollouts.
func (r release) missingVersions() (problem, advice string) {
	var missing []string
	hasVersions := false
	for _, i := range r.instances {
		switch {
		case i.Expired, sitecopy.Site(i.ID) != "", eligible.VersionProblem(r.policy, i) != nil:
		case i.Version() == "":
			missing = append(missing, i.ID)
		default:
			hasVersions = true
		}
	}
	if len(missing) == 0 || !hasVersions {
		return "", ""
	}
	return "instances without a version receive traffic without a rollout: " + listOf(missing), setVersionAdvice
}
