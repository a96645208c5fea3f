// Package held finds out whether a rollout holds an instance back when the registry can't simply be
// asked for the rollout: during an outage, and for a version that can't have one. The SDK and
// 'muster run' share it, because both can complete a start during an outage.
package held

import (
	"context"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/registry/eligible"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/registry"
)

// staleReadTimeout limits the search for a node that still serves reads.
const staleReadTimeout = 2 * time.Second

// Lookup derives the rollout that holds an instance from the policy and the instances of its
// service. It returns nil if the version is accepted or new, or if rollouts are disabled. An invalid
// version counts as rolled back. Of the details, it sets only Message and BaselineHealthy.
func Lookup(ctx context.Context, c *apiclient.Client, own *registry.Instance, q apiclient.Query) (*api.Rollout, error) {
	response, err := apiclient.Do(ctx, c, apiclient.Discover(own.Service, q))
	if err != nil {
		return nil, err
	}
	policy := response.Body.Policy
	r := &api.Rollout{Service: own.Service, Version: own.Version()}
	switch record, problem := policy.RolloutRecords().Find(r.Version), eligible.VersionProblem(policy, own); {
	case problem != nil:
		r.State = registry.RolloutRolledBack
		r.Message = problem.Error()
	case record != nil && !record.State.Accepted():
		r.State = record.State
	default:
		return nil, nil
	}
	for _, i := range response.Body.Instances {
		if eligible.IsAccepted(policy, i) && sitecopy.Site(i.ID) == "" {
			r.BaselineHealthy++
		}
	}
	return r, nil
}

// DuringOutage returns the state of the rollout that holds an instance while the registry is down,
// or "" if none is known. It asks the records of earlier processes, and then any node that still
// serves reads. Such a node may be outdated, so it can't overrule a record. Without a baseline, it
// holds nothing back, because the fleet could not boot.
func DuringOutage(
	ctx context.Context, c *apiclient.Client, records Records, own *registry.Instance,
) registry.RolloutState {
	if _, hasVersion := own.Metadata["version"]; !hasVersion {
		return ""
	}
	if state := records.load(own); state != "" {
		return state
	}
	ctx, cancel := context.WithTimeout(ctx, staleReadTimeout)
	defer cancel()
	if r, _ := Lookup(ctx, c, own, apiclient.Query{}); r != nil && r.BaselineHealthy > 0 {
		return r.State
	}
	return ""
}
