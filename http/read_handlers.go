package http

import (
	"context"
	nethttp "net/http"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/condition"
	"github.com/musterhq/muster/store/history"
)

// listServices returns the numbers of instances of all services. With a filter, it counts only
// instances that match, and omits services without any.
func (h *handler) listServices(w *response, r *nethttp.Request) error {
	p := newParams(r)
	query := h.query(w, r, p)
	view, err := h.readOrPoll(w, r, p, node.Poll{})
	if err != nil {
		return err
	}
	return w.shareList(r, view, w.encoder(func(ctx context.Context) (any, error) {
		summaries, err := view.Summaries(ctx, query)
		return api.ServiceList{Index: view.Index(), Services: summaries}, err
	}))
}

func (h *handler) discover(w *response, r *nethttp.Request) error {
	name, err := pathService(r)
	if err != nil {
		return err
	}
	p := newParams(r)
	query := h.query(w, r, p)
	query.Status = p.status()
	view, err := h.readOrPoll(w, r, p, node.Poll{Service: name})
	if err != nil {
		return err
	}
	body, err := view.Discover(r.Context(), name, query)
	if err == nil {
		w.writeBody(nethttp.StatusOK, api.TypeJSON, body)
	}
	return err
}

// getInstance returns one instance with any status.
func (h *handler) getInstance(w *response, r *nethttp.Request) error {
	service, id, err := pathInstance(r)
	if err != nil {
		return err
	}
	view, err := h.read(w, r, newParams(r))
	if err != nil {
		return err
	}
	return h.computeResponse(w, r, func(context.Context) (any, error) { return view.Instance(service, id) })
}

// listMaintenance returns all instances in maintenance, including deregistered ones.
func (h *handler) listMaintenance(w *response, r *nethttp.Request) error {
	view, err := h.read(w, r, newParams(r))
	if err != nil {
		return err
	}
	return h.computeResponse(w, r, func(context.Context) (any, error) { return view.Maintenances(), nil })
}

// conditions says whether each service is working. It depends on call reports and on the clock, so
// it has no long poll.
func (h *handler) conditions(w *response, r *nethttp.Request) error {
	p := newParams(r)
	brief := p.flag(api.ParamBrief)
	query := condition.Query{Service: p.service(api.ParamService), OmitPlain: brief, OmitReceivers: brief}
	view, err := h.read(w, r, p)
	if err != nil {
		return err
	}

	// Conditions waits for other nodes, so it runs outside the CPU limit of computeResponse.
	list, err := view.Conditions(r.Context(), query)
	return h.computeResponse(w, r, func(context.Context) (any, error) { return list, err })
}

// calls returns the calls that clients have reported to any node.
// It needs neither a leader nor the state.
func (h *handler) calls(w *response, r *nethttp.Request) error {
	p := newParams(r)
	service := p.service(api.ParamService)
	window, ok := p.duration(api.ParamWindow)
	if !ok {
		window = callreport.Window
	}
	if err := p.err(); err != nil {
		return err
	}

	// Calls waits for other nodes, so it runs outside the CPU limit of computeResponse.
	list, err := h.node.Calls(r.Context(), w.caller, service, window)
	return h.computeResponse(w, r, func(context.Context) (any, error) { return list, err })
}

// callSeries returns the calls to some services over time. It needs neither a leader nor the state.
func (h *handler) callSeries(w *response, r *nethttp.Request) error {
	p := newParams(r)
	services := p.services(api.ParamService)
	if err := p.err(); err != nil {
		return err
	}

	// CallSeries waits for other nodes, so it runs outside the CPU limit of computeResponse.
	series, err := h.node.CallSeries(r.Context(), w.caller, services)
	return h.computeResponse(w, r, func(context.Context) (any, error) { return series, err })
}

// watchers returns the open watches of a service on all nodes. The service may have no instances.
func (h *handler) watchers(w *response, r *nethttp.Request) error {
	service, err := pathService(r)
	if err != nil {
		return err
	}

	// Watchers waits for other nodes, so it runs outside the CPU limit of computeResponse.
	list, err := h.node.Watchers(r.Context(), w.caller, service)
	return h.computeResponse(w, r, func(context.Context) (any, error) { return list, err })
}

// transitions returns the transitions of all services, or of one service.
// It includes services that have no instances any more.
func (h *handler) transitions(w *response, r *nethttp.Request) error {
	p := newParams(r)
	query := p.historyQuery()
	view, err := h.readOrPoll(w, r, p, node.Poll{Transitions: &query})
	if err != nil {
		return err
	}
	result := func(context.Context) (any, error) { return view.Transitions(query) }
	if !query.Since.IsZero() || !query.Until.IsZero() {
		return h.computeResponse(w, r, result) // A period may be relative to the time of the request.
	}
	return w.shareList(r, view, w.encoder(result))
}

// historyEvents returns the same history as [handler.transitions], in sentences.
func (h *handler) historyEvents(w *response, r *nethttp.Request) error {
	p := newParams(r)
	query := p.historyQuery()
	query.After, _ = p.index(api.ParamAfter)
	view, err := h.read(w, r, p)
	if err != nil {
		return err
	}
	return h.computeResponse(w, r, func(context.Context) (any, error) { return view.HistoryEvents(query) })
}

// historyQuery takes the parameters that select a part of the history.
func (p *params) historyQuery() history.Query {
	query := history.Query{Service: p.service(api.ParamService), ID: p.name(api.ParamID), Limit: p.limit()}
	query.Since, query.Until = p.period()
	return query
}
