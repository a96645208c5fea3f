package consul

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"

	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registrar/remote"
	"github.com/musterhq/muster/registry"
)

// hiddenEntries returns refused entries that keep the copies of a service whose originals may be
// hidden. visible has the entries in Consul's response.
//
// A response that is not marked as filtered proves nothing, because Consul marks none for an
// anonymous request, and none at all before version 1.11. So a missing instance counts as gone only
// if Consul also allows two reads that it would deny, not filter, without the permissions: the
// defaults of the service, and the coordinates of the node.
func (d *Datacenter) hiddenEntries(
	ctx context.Context, service string, visible []registrar.Entry, isFiltered bool,
) ([]registrar.Entry, error) {
	isVisible := map[string]bool{} // by ID
	for _, e := range visible {
		isVisible[e.Instance.ID] = true
	}
	folded := registry.FoldName(service)
	missing := slices.DeleteFunc(slices.Clone(d.copies[folded]), func(i *registry.Instance) bool {
		return isVisible[i.ID]
	})

	hidden := missing
	if !isFiltered {
		var err error
		if hidden, err = d.unreadable(ctx, service, missing); err != nil {
			return nil, err
		}
	}
	if len(hidden) == 0 && !isFiltered {
		return nil, nil
	}
	reason := fmt.Errorf("instances of service %s are hidden by Consul ACLs; %w", service, errPermission)
	return append(keep(folded, hidden, reason), refusal(folded, reason)), nil
}

// unreadable returns the copies whose service or node the token may not read.
func (d *Datacenter) unreadable(
	ctx context.Context, service string, copies []*registry.Instance,
) (unreadable []*registry.Instance, _ error) {
	if len(copies) == 0 {
		return nil, nil
	}
	isDenied, err := d.isDenied(ctx, "/v1/config/service-defaults/"+url.PathEscape(service))
	if isDenied || err != nil {
		return copies, err
	}
	for _, i := range copies {
		isDenied, err := d.isDenied(ctx, "/v1/coordinate/node/"+url.PathEscape(registrar.LastPartOf(i.ID)))
		if err != nil {
			return nil, err
		}
		if isDenied {
			unreadable = append(unreadable, i)
		}
	}
	return unreadable, nil
}

// isDenied reports whether Consul refuses a read because of a missing permission.
func (d *Datacenter) isDenied(ctx context.Context, path string) (bool, error) {
	_, err := d.Client.Get(ctx, path, new(any))
	response, ok := errors.AsType[*remote.StatusError](err)
	if !ok {
		return false, err
	}
	switch response.Status {
	case http.StatusForbidden:
		return true, nil
	case http.StatusNotFound: // Consul checks the permission before it looks for the object.
		return false, nil
	case http.StatusUnauthorized, http.StatusNotImplemented: // The server does not have the feature.
		return false, nil
	default:
		return false, err
	}
}

// keep returns refused entries with which the copies of a service stay as they are.
func keep(service string, copies []*registry.Instance, reason error) (entries []registrar.Entry) {
	for _, i := range copies {
		e := refusal(service, reason)
		e.Instance.ID = i.ID
		e.Instance.DisplayName = i.DisplayName
		entries = append(entries, e)
	}
	return entries
}
