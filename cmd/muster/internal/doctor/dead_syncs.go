package doctor

import (
	"context"
	"errors"
	"fmt"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

// maxNamedSyncs is small, because the search for each sync makes a node filter all instances twice.
const maxNamedSyncs = 5

// deadSync is an owner whose instances have expired leases. A sync that runs renews the leases of
// unhealthy instances too, and also while its source fails.
type deadSync struct {
	owner    string
	services []string // in which it has such instances
}

// findDeadSyncs returns up to maxNamedSyncs+1 dead syncs. The nodes filter the instances, so it takes
// one request with an empty response if there is none. Otherwise it reads the expired instances of
// only one service for each sync, however many services that sync has.
func findDeadSyncs(ctx context.Context, client *apiclient.Client) (syncs []deadSync, _ error) {
	const expired = "expired == true"
	unnamed := apiclient.Query{Filter: fmt.Sprintf("%s and %q in metadata", expired, registrar.OwnerKey)}
	for range maxNamedSyncs + 1 {
		list, err := get(ctx, client, apiclient.ListServices(unnamed))
		if err != nil || len(list.Services) == 0 {
			return syncs, err
		}
		query := apiclient.Query{Filter: unnamed.Filter, Status: registry.StatusAny}
		found, err := get(ctx, client, apiclient.Discover(list.Services[0].Name, query))
		if err != nil && !errors.Is(err, registry.ErrServiceNotFound) {
			return nil, err
		}
		if len(found.Instances) == 0 {
			continue // The instances were renewed or deregistered after the list.
		}

		dead := deadSync{owner: found.Instances[0].Metadata[registrar.OwnerKey]}
		query = apiclient.Query{Filter: expired, Metadata: map[string]string{registrar.OwnerKey: dead.owner}}
		if list, err = get(ctx, client, apiclient.ListServices(query)); err != nil {
			return nil, err
		}
		for _, service := range list.Services {
			dead.services = append(dead.services, service.Name)
		}
		if len(dead.services) > 0 {
			syncs = append(syncs, dead)
		}
		// The owner is in backquotes, because a filter can't have an escaped quotation mark.
		unnamed.Filter += fmt.Sprintf(" and metadata[%q] != %#q", registrar.OwnerKey, dead.owner)
	}
	return syncs, nil
}

// checkSyncs reports the dead syncs, even if their services have other healthy instances. Like
// [survey.checkInstances], it only warns.
func (s *survey) checkSyncs() (f findings) {
	if s.deadSyncsErr != nil {
		return skipUnread("the expired instances", s.deadSyncsErr)
	}
	for _, dead := range s.deadSyncs {
		message := fmt.Sprintf("sync process %s stopped renewing the leases of its instances; "+
			"services with expired instances: %s", escape.Line(dead.owner), listOf(dead.services))
		const advice = "If this 'muster sync' process has stopped, restart it. " +
			"Otherwise, check its log to see why it cannot update the registry. " +
			"If you stopped it on purpose, its instances will be deregistered within 10 minutes."
		f.add(Warning, "", message, advice)
	}
	if len(f) > maxNamedSyncs {
		f = f[:maxNamedSyncs]
		message := fmt.Sprintf("more than %d sync processes stopped renewing leases; the rest are not listed",
			maxNamedSyncs)
		f.add(Warning, "", message,
			"Check that all 'muster sync' processes can reach the nodes and that their tokens are valid.")
	}
	return f.orOK("no stalled sync processes found")
}
