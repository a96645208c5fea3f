package http

import (
	"cmp"
	"fmt"
	"math"
	nethttp "net/http"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/codec"
	"github.com/musterhq/muster/node/watch"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// listServices returns the numbers of instances of all services. With a filter, it counts only instances that match, and
// omits services without any.
func (h *handler) listServices(w *response, r *nethttp.Request) error {
	p := newParams(r)
	query := p.query()
	c, change := p.pollAndConsistency()
	if err := p.err(); err != nil {
		return err
	}
	state, err := h.pollState(w, r, c, change, h.anyChange)
	if err != nil {
		return err
	}
	list := api.ServiceList{Index: state.Index(), Services: []api.ServiceSummary{}}
	query.Status = registry.StatusAny
	for s := range state.Services() {
		if instances := s.Select(query); len(instances) > 0 {
			list.Services = append(list.Services, summarize(s, instances))
		}
	}
	return w.writeJSON(nethttp.StatusOK, list)
}

// summarize counts some instances of a service.
func summarize(s *catalog.Service, instances []*registry.Instance) api.ServiceSummary {
	summary := api.ServiceSummary{
		Name: s.Name(), Instances: len(instances), Tags: tagsOf(s, instances), Zones: map[string]api.ZoneSummary{},
		ModifyIndex: s.Index(), ChangedAt: s.ChangedAt(),
	}
	for _, i := range instances {
		zone := summary.Zones[i.Zone]
		zone.Instances++
		if i.Discoverable() {
			zone.Healthy++
			summary.Healthy++
		}
		summary.Zones[i.Zone] = zone
		switch {
		case i.Maintenance.Enabled:
			summary.Maintenance++
		case i.Status == registry.Unhealthy:
			summary.Unhealthy++
		case i.Status != registry.Healthy:
			summary.Unknown++
		case i.Preserved():
			summary.Preserved++
		case slices.ContainsFunc(i.Checks, func(c registry.Check) bool { return c.Status == registry.Warning }):
			summary.Warning++
		}
	}
	return summary
}

// tagsOf returns the sorted tags of some instances of a service, without duplicates.
func tagsOf(s *catalog.Service, instances []*registry.Instance) []string {
	if len(instances) == s.Len() {
		return s.Tags() // The service keeps them.
	}
	tags := []string{}
	for _, i := range instances {
		tags = append(tags, i.Tags...)
	}
	slices.Sort(tags)
	return slices.Compact(tags)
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
	c, change := p.pollAndConsistency()
	if err := p.err(); err != nil {
		return err
	}
	state, err := h.pollState(w, r, c, change, h.serviceChange(name))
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
	return w.writeJSON(nethttp.StatusOK, discoverResponse(service, query))
}

// encodeService returns the response to a discovery without a query. [catalog.Service.Encoded] keeps it until the service
// changes.
func encodeService(s *catalog.Service) []byte {
	body, err := encode(discoverResponse(s, registry.Query{}))
	if err != nil {
		panic(fmt.Sprintf("encode service %q: %v", s.Name(), err)) // Strings and numbers can't fail.
	}
	return body
}

func discoverResponse(s *catalog.Service, query registry.Query) api.DiscoverResponse {
	return api.DiscoverResponse{
		Index: s.Index(), Service: s.Name(), Instances: s.Select(query), Preserved: watch.PreservationOf(s),
	}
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
func (h *handler) instanceState(w *response, r *nethttp.Request) (state *catalog.State, service, id string, err error) {
	if service, id, err = pathInstance(r); err != nil {
		return nil, "", "", err
	}
	p := newParams(r)
	c := p.consistency()
	if err := p.err(); err != nil {
		return nil, "", "", err
	}
	state, err = h.readState(w, r, c)
	return state, service, id, err
}

// listMaintenance returns all instances in maintenance, including deregistered ones.
func (h *handler) listMaintenance(w *response, r *nethttp.Request) error {
	p := newParams(r)
	c := p.consistency()
	if err := p.err(); err != nil {
		return err
	}
	state, err := h.readState(w, r, c)
	if err != nil {
		return err
	}
	all := []api.MaintenanceEntry{}
	for s := range state.Services() {
		if s.Healthy() == s.Len() {
			continue
		}
		for i := range s.Instances() {
			if i.Maintenance.Enabled {
				all = append(all, api.MaintenanceEntry{Service: i.Service, ID: i.ID, Reason: i.Maintenance.Reason, Registered: true})
			}
		}
	}
	now := registry.TimeOf(time.Now())
	for _, m := range state.Retained() {
		if now < m.Until {
			all = append(all, api.MaintenanceEntry{Service: m.Service, ID: m.ID, Reason: m.Reason, Until: m.Until})
		}
	}
	slices.SortFunc(all, func(a, b api.MaintenanceEntry) int {
		return cmp.Or(strings.Compare(a.Service, b.Service), strings.Compare(a.ID, b.ID))
	})
	return w.writeJSON(nethttp.StatusOK, api.MaintenanceList{Index: state.Index(), Instances: all})
}

// history returns the status transitions of an instance. They are kept for some time after the instance was removed.
func (h *handler) history(w *response, r *nethttp.Request) error {
	state, service, id, err := h.instanceState(w, r)
	if err != nil {
		return err
	}
	transitions := h.node.History(service, id, state.Index())
	if _, err := state.Instance(service, id); err != nil && len(transitions) == 0 {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, api.History{Transitions: apiTransitions(transitions)})
}

// calls returns the calls that clients have reported to any node. It needs neither a leader nor the state.
func (h *handler) calls(w *response, r *nethttp.Request) error {
	p := newParams(r)
	service := p.name(api.ParamService)
	if err := p.err(); err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, h.traffic.Calls(r.Context(), service))
}

// watchers returns the open watches of a service on all nodes. The service may have no instances.
func (h *handler) watchers(w *response, r *nethttp.Request) error {
	service, err := pathName(r, "service")
	if err := cmp.Or(err, noParams(r)); err != nil {
		return err
	}
	return w.writeJSON(nethttp.StatusOK, h.traffic.Watchers(r.Context(), service))
}

const defaultTransitions = 1_000

// transitions returns the transitions of all services, or of one, also of those without instances.
func (h *handler) transitions(w *response, r *nethttp.Request) error {
	p := newParams(r)
	query := fsm.TransitionQuery{
		Service: p.name(api.ParamService), ID: p.name(api.ParamID),
		Since: p.time(api.ParamSince), Until: p.time(api.ParamUntil), Limit: defaultTransitions,
	}
	if !query.Until.IsZero() && query.Until.Before(query.Since) {
		p.fail(api.ParamUntil, "is before %s", api.ParamSince)
	}
	if limit, ok := p.index(api.ParamLimit); ok {
		query.Limit = int(min(limit, math.MaxInt32))
		if limit == 0 {
			p.fail(api.ParamLimit, "must be at least 1")
		}
	}
	c, change := p.pollAndConsistency()
	if err := p.err(); err != nil {
		return err
	}
	state, err := h.pollState(w, r, c, change, h.newTransition(query))
	if err != nil {
		return err
	}
	query.UpTo = state.Index()
	list := h.node.Transitions(query)
	body := api.TransitionList{Index: state.Index(), Transitions: apiTransitions(list.Transitions), More: list.More}
	if !list.CompleteSince.IsZero() {
		begin := list.CompleteSince.UTC()
		body.CompleteSince = &begin
	}
	return w.writeJSON(nethttp.StatusOK, body)
}

func apiTransitions(transitions []*codec.Transition) []api.Transition {
	list := make([]api.Transition, len(transitions))
	for n, t := range transitions {
		list[n] = api.Transition{
			Service: t.Service,
			ID:      t.ID,
			Index:   t.Index,
			Time:    time.Unix(0, t.Time).UTC(),
			From:    t.From.String(),
			To:      t.To.String(),
			Cause: api.Cause{
				Rule:     t.Cause.Rule.String(),
				Evidence: evidence(t.Cause),
				SeenBy:   append([]string{}, t.Cause.SeenBy...), // [] instead of null
				Term:     t.Cause.Term,
			},
		}
		if by := t.Cause.By; by != (codec.Client{}) {
			list[n].Cause.By = &api.Origin{Address: by.Address, UserAgent: by.UserAgent}
		}
	}
	return list
}

// evidence describes a cause in one text, such as "http: connection refused" or "port 8080 → 8081, checks".
func evidence(c *codec.Cause) string {
	var parts []string
	for _, change := range c.Changes {
		part := change.Field
		if change.Old != "" || change.New != "" {
			part += fmt.Sprintf(" %s → %s", cmp.Or(change.Old, `""`), cmp.Or(change.New, `""`))
		}
		parts = append(parts, part)
	}
	if len(parts) > 0 {
		return strings.Join(parts, ", ")
	}
	if c.Check != "" && c.Evidence != "" {
		return c.Check + ": " + c.Evidence
	}
	return c.Check + c.Evidence
}
