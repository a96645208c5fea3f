package cli

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/musterhq/muster/node/rollout"
	"github.com/musterhq/muster/registry"
)

// WithService reads a service and calls use. If use fails because somebody else has changed the
// policy in between, WithService reads the service again and repeats the call. It extends the
// timeout of requests by [rollout.Drain].
func (p *Program) WithService(ctx context.Context, name string, use func(rollout.Service) error) error {
	client, err := p.Connection.Client()
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(ctx, p.Connection.Timeout)
	defer cancel()
	p.Connection.Timeout += rollout.Drain
	for {
		service, err := rollout.ReadService(ctx, client, name)
		if err == nil {
			err = use(service)
		}
		if !errors.Is(err, registry.ErrPreconditionFailed) {
			return err
		}
	}
}

// HintIneffectiveShares warns if the calls do not go where a split says.
func (p *Program) HintIneffectiveShares(s rollout.Service, split registry.Split) {
	for _, version := range slices.Sorted(maps.Keys(split)) {
		if split[version] > 0 && s.Healthy[version] == 0 {
			p.Hintf("warning: version %q has no healthy instance, so the others get its share", version)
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
	restHasNoInstance := unlisted == 0 && split.Rest() > 0
	if withShare == 0 && withoutShare > 0 {
		p.Hintf("warning: the versions with a share of 0 still get calls, because no other one is healthy; " +
			"--clear removes earlier shares")
	} else if withShare > 0 && restHasNoInstance {
		p.Hintf("warning: no healthy instance is left for the other %g%%, so the versions above 0 get all calls",
			split.Rest())
	}
}
