package http

import (
	"fmt"
	nethttp "net/http"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/watch"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/history"
)

// listServices returns the numbers of instances of all services. With a filter, it counts only instances that match, and
// omits services without any.
func (h *handler) listServices(w *response, r *nethttp.Request) error {
	p := newParams(r)
	query := p.query()
	state, err := h.readOrPoll(w, r, p, node.Poll{})
	if err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, api.ServiceList{Index: state.Index(), Services: state.Summaries(query)})
}

// discover returns the instances of a service that match the query.
func (h *handler) discover(w *response, r *nethttp.Request) error {
	name, err := pathName(r, "service")
	if err != nil {
		return err
	}
	p := newParams(r)
	query := p.query()
	query.Status = p.status()
	state, err := h.readOrPoll(w, r, p, node.Poll{Service: name})
	if err != nil {
		return err
	}
	service := state.Service(name)
	if service == nil {
		return fmt.Errorf("%w: no instance of %q is registered", registry.ErrServiceNotFound, name)
	}
	if query.IsZero() {
		w.writeBody(nethttp.StatusOK, api.TypeJSON, service.Encoded(encodeService))
		return nil
	}
	return w.writeJSON(nethttp.StatusOK, watch.Discover(service, query))
}

// encodeService returns the response to a discovery without a query. [catalog.Service.Encoded] keeps it until the service
// changes.
func encodeService(s *catalog.Service) []byte {
	body, err := encode(watch.Discover(s, registry.Query{}))
	if err != nil {
		panic(fmt.Sprintf("encode service %q: %v", s.Name(), err)) // Strings and numbers can't fail.
	}
	return body
}

// getInstance returns one instance with any status.
func (h *handler) getInstance(w *response, r *nethttp.Request) error {
	state, service, id, err := h.instanceState(w, r)
	if err != nil {
		return err
	}
	instance, err := state.Instance(service, id)
	if err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, instance)
}

// instanceState returns the state for a read of the instance in the path, whose only parameters are those for the
// consistency.
func (h *handler) instanceState(w *response, r *nethttp.Request) (state node.View, service, id string, err error) {
	if service, id, err = pathInstance(r); err != nil {
		return state, "", "", err
	}
	state, err = h.read(w, r, newParams(r))
	return state, service, id, err
}

// listMaintenance returns all instances in maintenance, including deregistered ones.
func (h *handler) listMaintenance(w *response, r *nethttp.Request) error {
	state, err := h.read(w, r, newParams(r))
	if err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, api.MaintenanceList{Index: state.Index(), Instances: state.Maintenances()})
}

// history returns the status transitions of an instance. They are kept for some time after the instance was removed.
func (h *handler) history(w *response, r *nethttp.Request) error {
	state, service, id, err := h.instanceState(w, r)
	if err != nil {
		return err
	}
	transitions, err := state.History(service, id)
	if err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, api.History{Transitions: transitions})
}

// calls returns the calls that clients have reported to any node. It needs neither a leader nor the state.
func (h *handler) calls(w *response, r *nethttp.Request) error {
	p := newParams(r)
	service := p.name(api.ParamService)
	if err := p.err(); err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, h.node.Calls(r.Context(), callerOf(r), service))
}

// watchers returns the open watches of a service on all nodes. The service may have no instances.
func (h *handler) watchers(w *response, r *nethttp.Request) error {
	service, err := pathName(r, "service")
	if err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, h.node.Watchers(r.Context(), callerOf(r), service))
}

// transitions returns the transitions of all services, or of one, also of those without instances.
func (h *handler) transitions(w *response, r *nethttp.Request) error {
	p := newParams(r)
	query := history.Query{Service: p.name(api.ParamService), ID: p.name(api.ParamID), Limit: p.limit()}
	query.Since, query.Until = p.period()
	state, err := h.readOrPoll(w, r, p, node.Poll{Transitions: &query})
	if err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, state.Transitions(query))
}
