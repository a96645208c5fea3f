package cli

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/registry/weight"
	"github.com/musterhq/muster/registry"
)

// PolicyAckTimeout is how long a change of a policy waits for the confirmations of the callers.
const PolicyAckTimeout = 5 * time.Second

// Service is what the commands that change a policy need to know about a service.
type Service struct {
	Policy  registry.Policy // without a policy, only its field Service is set
	Healthy map[string]int  // the number of healthy instances, for each version that has registered ones

	Instances []*registry.Instance // the healthy ones, with the weights that they count with
}

// readService reads the latest state of a service, which need not exist.
func readService(ctx context.Context, client *apiclient.Client, name string) (Service, error) {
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
	scale := weight.ScaleOf(slices.Values(found.Body.Instances))
	for _, i := range found.Body.Instances {
		healthy := s.Healthy[i.Version()]
		if i.Discoverable() {
			healthy++
			s.Instances = append(s.Instances, scale.Apply(i))
		}
		s.Healthy[i.Version()] = healthy
	}
	return s, nil
}

// WithService reads a service and calls use. If use fails because somebody else has changed the
// policy in between, WithService reads the service again and repeats the call. It extends the
// timeout of requests by [PolicyAckTimeout].
func (p *Program) WithService(ctx context.Context, name string, use func(Service) error) error {
	client, err := p.Connection.Client()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, p.Connection.Timeout)
	defer cancel()
	p.Connection.Timeout += PolicyAckTimeout
	for {
		service, err := readService(ctx, client, name)
		if err == nil {
			err = use(service)
		}
		if !errors.Is(err, registry.ErrPreconditionFailed) {
			return err
		}
	}
}

// HintIneffectiveShares warns if the calls do not go where a split says.
func (p *Program) HintIneffectiveShares(s Service, split registry.Split) {
	for _, version := range slices.Sorted(maps.Keys(split)) {
		if split[version] > 0 && s.Healthy[version] == 0 {
			p.Hintf("warning: version %q has no healthy instances, so its share goes to the other versions", version)
		}
	}

	var withShare, withoutShare, unlisted int // numbers of healthy instances
	for version, healthy := range s.Healthy {
		if split.Share(version) == 0 {
			withoutShare += healthy
		} else {
			withShare += healthy
		}
		if _, listed := split[version]; !listed {
			unlisted += healthy
		}
	}
	unlistedHaveNoInstance := unlisted == 0 && split.UnlistedShare() > 0
	if withShare == 0 && withoutShare > 0 {
		p.Hintf("warning: all healthy versions have a 0%% share; traffic will be sent to them anyway")
	} else if withShare > 0 && unlistedHaveNoInstance {
		p.Hintf("warning: the split leaves %g%% for unlisted versions, but none of them is healthy, "+
			"so the listed versions receive all traffic", split.UnlistedShare())
	}
}
