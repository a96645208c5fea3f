package rollout

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/registry"
)

// Service is what the commands for a release need to know about a service.
type Service struct {
	Policy  registry.Policy // without a policy, only its field Service is set
	Healthy map[string]int  // the number of healthy instances, for each version that has registered ones
}

// ReadService reads the latest state of a service, which need not exist.
func ReadService(ctx context.Context, client *apiclient.Client, name string) (Service, error) {
	s := Service{Policy: registry.Policy{Service: registry.FoldName(name)}, Healthy: map[string]int{}}
	query := apiclient.Query{Status: registry.StatusAny, Linearizable: true}
	switch policy, err := apiclient.Do(ctx, client, apiclient.GetPolicy(name, query)); {
	case err == nil:
		s.Policy = policy.Body
	case !errors.Is(err, registry.ErrPolicyNotFound):
		return s, err
	}
	found, err := apiclient.Do(ctx, client, apiclient.Discover(name, query))
	if err != nil && !errors.Is(err, registry.ErrServiceNotFound) {
		return s, err
	}
	for _, i := range found.Body.Instances {
		healthy := s.Healthy[i.Version()]
		if i.Discoverable() {
			healthy++
		}
		s.Healthy[i.Version()] = healthy
	}
	return s, nil
}

// othersWithShare returns the registered versions, except one, whose share is not 0.
func (s *Service) othersWithShare(version string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s.Healthy)), func(v string) bool {
		return v == version || s.Policy.Split.Share(v) == 0
	})
}

// healthyRest returns the number of healthy instances with which a version is compared.
func (s *Service) healthyRest(version string) (healthy int) {
	for _, other := range s.othersWithShare(version) {
		healthy += s.Healthy[other]
	}
	return healthy
}

// firstSplit returns the split from which the rollout of a version begins. The versions that get
// calls become the rest, and the others stay at 0. Versions without instances are dropped.
func (s *Service) firstSplit(version string) (registry.Split, error) {
	others := s.othersWithShare(version)
	if len(others) == 0 {
		return nil, fmt.Errorf("no other registered version has a share, so there is nothing to compare with; "+
			"see 'muster split %s'", s.Policy.Service)
	}
	split := s.lastSplit(version)
	split[version] = 0
	if err := (&registry.Policy{Service: s.Policy.Service, Split: split}).Validate(); err != nil {
		return nil, fmt.Errorf("the registered versions do not fit into a split; stop old instances first: %w", err)
	}
	for _, other := range others {
		if share, listed := s.Policy.Split[other]; listed && len(others) > 1 {
			return nil, fmt.Errorf("%w: version %q has a share of %g%%; first finish its release, or give it 0",
				fault.ErrConflict, other, share)
		}
		delete(split, other)
	}
	return split, nil
}

// lastSplit gives all calls to a version. It does not list the version: a forgotten 100 would keep
// all calls from its successor.
func (s *Service) lastSplit(version string) registry.Split {
	split := registry.Split{}
	for other := range s.Healthy {
		if other != version {
			split[other] = 0
		}
	}
	return split
}

// highestLoad returns the load of the busiest instances if a version has a share, as a multiple of
// the average.
func (s *Service) highestLoad(version string, share float64) float64 {
	own, rest := float64(s.Healthy[version]), float64(s.healthyRest(version))
	if own == 0 || rest == 0 {
		return 1
	}
	return max(share/own, (100-share)/rest) / 100 * (own + rest)
}
