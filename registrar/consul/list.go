// Package consul lists the instances in a Consul datacenter so that the registrar package can copy
// them into Muster. It uses Consul's HTTP API and never writes to Consul.
//
// If a token has insufficient permissions, Consul filters the results instead of rejecting the
// request. A revoked permission therefore looks like an empty catalog (Consul issue 12328). So the
// copy of an instance that is missing stays, unless there is evidence that the token could see the
// instance; see hidden.go. If the built-in "consul" service appears to have no instances, the whole
// list fails.
package consul

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registrar/remote"
	"github.com/musterhq/muster/registry"
)

const (
	// serversService is the service under which Consul lists its servers. It is never empty.
	serversService = "consul"

	// filteredHeader is set since Consul 1.11 if a token may not read some of the results. It
	// is never set for an anonymous request.
	filteredHeader = "X-Consul-Results-Filtered-By-ACLs"

	// consistent is the query of each read in a list. Without it, a server that has just restarted
	// may respond before it has applied its whole log.
	consistent = "?consistent"

	parallelReads = 8
)

var errPermission = errors.New("the Consul token (from-token-file setting) must have node:read on all nodes, " +
	`and service:read on both the "consul" service and the services to copy`)

// Datacenter is a [remote.Registry].
type Datacenter struct {
	Client   *remote.Client
	Owner    string        // of the copies
	Services auth.Patterns // the services that are copied

	// Registered returns the copies that are in Muster. With them, a sync that has restarted knows
	// which instances are missing.
	Registered func(context.Context) ([]*registry.Instance, error)

	// copies has the instances of the last list, by folded service name. The next list reads these
	// services even if the catalog lacks them, to tell one that is gone from one that is hidden.
	copies    map[string][]*registry.Instance
	hasListed bool
}

// List implements [remote.Registry]. One failed read fails the list.
func (d *Datacenter) List(ctx context.Context) ([]registrar.Entry, error) {
	if !d.hasListed {
		if err := d.readCopies(ctx); err != nil {
			return nil, err
		}
	}
	entries, err := d.list(ctx)
	if errors.Is(err, errPermission) && !d.hasListed {
		// The loop renews no leases before its first list.
		for service, copies := range d.copies {
			entries = append(entries, keep(service, copies, errPermission)...)
		}
		return entries, &registrar.StaleError{Err: err}
	}
	if err != nil {
		return nil, err
	}

	d.hasListed = true
	clear(d.copies)
	for _, e := range entries {
		if e.Instance.ID != "" { // A refused instance counts too, because it may keep a copy.
			d.copies[e.Instance.Service] = append(d.copies[e.Instance.Service], &e.Instance)
		}
	}
	return entries, nil
}

// readCopies leaves out the copies whose lease has expired, because keeping them would bring them
// back into discovery.
func (d *Datacenter) readCopies(ctx context.Context) error {
	registered, err := d.Registered(ctx)
	if err != nil {
		return err
	}
	d.copies = map[string][]*registry.Instance{}
	for _, i := range registered {
		if !i.Expired && d.Services.Match(i.Service) {
			d.copies[i.Service] = append(d.copies[i.Service], i)
		}
	}
	return nil
}

func (d *Datacenter) list(ctx context.Context) ([]registrar.Entry, error) {
	// The permissions are checked before and after the list, because they may change during it.
	if err := d.checkPermissions(ctx); err != nil {
		return nil, err
	}
	services, err := d.chosenServices(ctx)
	if err != nil {
		return nil, err
	}
	entries, err := d.listServices(ctx, services)
	if err != nil {
		return nil, err
	}
	if err := d.checkPermissions(ctx); err != nil {
		return nil, err
	}
	return entries, nil
}

func (d *Datacenter) checkPermissions(ctx context.Context) error {
	servers, _, err := d.readInstances(ctx, serversService)
	if err != nil {
		return err
	}
	if len(servers) == 0 {
		return fmt.Errorf("the Consul catalog lists no servers, which suggests a missing permission; %w", errPermission)
	}
	return nil
}

// chosenServices returns the sorted names of the services to read. Consul's catalog has each
// spelling of a name, but a read returns the instances of all spellings. So one is enough.
func (d *Datacenter) chosenServices(ctx context.Context) ([]string, error) {
	var catalog map[string]any
	if _, err := d.Client.Get(ctx, "/v1/catalog/services"+consistent, &catalog); err != nil {
		return nil, err
	}
	spellings := map[string]string{} // by folded name
	for service, copies := range d.copies {
		spellings[service] = copies[0].DisplayService()
	}
	for _, name := range slices.Sorted(maps.Keys(catalog)) {
		if d.Services.Match(name) {
			spellings[registry.FoldName(name)] = name
		}
	}
	delete(spellings, serversService)
	return slices.Sorted(maps.Values(spellings)), nil
}

func (d *Datacenter) listServices(ctx context.Context, services []string) ([]registrar.Entry, error) {
	lists := make([][]registrar.Entry, len(services))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(parallelReads)
	for n, service := range services {
		reads.Go(func() (err error) {
			lists[n], err = d.listService(ctx, service)
			return err
		})
	}
	if err := reads.Wait(); err != nil {
		return nil, err
	}
	return slices.Concat(lists...), nil
}

func (d *Datacenter) listService(ctx context.Context, service string) ([]registrar.Entry, error) {
	// A service with an odd name is not read, because a failure would stop all other services.
	if err := validateServiceName(service); err != nil {
		return []registrar.Entry{refusal(service, err)}, nil
	}
	instances, isFiltered, err := d.readInstances(ctx, service)
	if err != nil {
		return nil, err
	}

	var entries []registrar.Entry
	for _, i := range instances {
		// At the end of a move, Consul's address may lead to Muster. The list would then lack all
		// copies, and they would be deregistered.
		if i.owner() == d.Owner {
			return nil, fmt.Errorf("the source address appears to point to Muster, not Consul "+
				"(found instances owned by this sync process, %s); check the address", d.Owner)
		}
		if i.isApplication() && !i.mayFormLoop() {
			entries = append(entries, i.entry(d.Owner))
		}
	}
	hidden, err := d.hiddenEntries(ctx, service, entries, isFiltered)
	return append(entries, hidden...), err
}

// refusal returns an entry that says why a whole service is not copied.
func refusal(service string, err error) registrar.Entry {
	return registrar.Entry{Origin: "service " + service, Instance: registry.Instance{Service: service}, Err: err}
}

func validateServiceName(service string) error {
	if strings.Contains("/"+service, "//") {
		return errors.New(`the Consul API cannot return a service whose name starts with "/" or contains "//"`)
	}
	return registry.ValidateNames(service, "any-id")
}

func (d *Datacenter) readInstances(ctx context.Context, service string) (_ []instance, isFiltered bool, _ error) {
	var instances []instance
	header, err := d.Client.Get(ctx, "/v1/health/service/"+url.PathEscape(service)+consistent, &instances)
	if errors.Is(err, remote.ErrToken) {
		return nil, false, fmt.Errorf("%w; %w", err, errPermission)
	}
	return instances, header.Get(filteredHeader) == "true", err
}
