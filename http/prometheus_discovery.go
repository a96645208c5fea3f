package http

import (
	"context"
	"net"
	nethttp "net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/history"
)

// targetGroup is an element of a response to http_sd; see
// https://prometheus.io/docs/prometheus/latest/http_sd/.
type targetGroup struct {
	Targets []string          `json:"targets"`
	Labels  map[string]string `json:"labels"`
}

// prometheusTargets returns the instances that match the query as targets of Prometheus. By default
// it returns instances in any status: the metrics of an unhealthy instance tell what is wrong with
// it.
func (h *handler) prometheusTargets(w *response, r *nethttp.Request) error {
	p := newParams(r)
	services := p.services(api.ParamService)
	query := h.query(w, r, p)
	query.Status = p.status()
	if query.Status == "" {
		query.Status = registry.StatusAny
	}
	view, err := h.read(w, r, p)
	if err != nil {
		return err
	}
	for _, name := range services {
		if _, err := view.Service(name); err != nil && api.ErrorCode(err) != api.CodeServiceNotFound {
			return err
		}
	}

	return w.shareList(r, view, func(ctx context.Context) ([]byte, error) {
		return encodeTargets(ctx, w.caller, view, services, query)
	})
}

// encodeTargets reserves memory for the response while the response grows, because it can be larger
// than the whole state.
func encodeTargets(
	ctx context.Context, caller node.Caller, view node.View, services []string, query registry.Query,
) ([]byte, error) {
	body := []byte("[")
	separator := ""
	for s := range view.Services() {
		if len(services) > 0 && !slices.Contains(services, s.Name()) {
			continue
		}
		instances, err := s.Select(ctx, query)
		if err != nil {
			return nil, err
		}
		before := len(body)
		for _, i := range instances {
			if i.Port == 0 {
				continue // Consul's API allows instances without a port.
			}
			encoded, _ := api.Encode(targetOf(i)) // Encoding strings can't fail.
			body = append(body, separator...)
			body = append(body, encoded...)
			separator = ","
		}
		if err := caller.Reserve(nil, len(body)-before); err != nil {
			return nil, err
		}
	}
	return append(body, "]\n"...), nil
}

func targetOf(i *registry.Instance) targetGroup {
	const prefix = "__meta_muster_"
	port := strconv.Itoa(i.Port)
	// The commas at both ends let one pattern find a tag at any position.
	tags := "," + strings.Join(i.Tags, ",") + ","
	labels := map[string]string{
		prefix + "service": i.Service,
		prefix + "id":      i.ID,
		prefix + "address": i.Address,
		prefix + "port":    port,
		prefix + "zone":    i.Zone,
		prefix + "tags":    tags,
		prefix + "health":  history.ConditionOf(i).String(),
	}
	for key, value := range i.Metadata {
		// Several keys can map to the same label. The largest value wins, so that the choice does
		// not change from one response to the next.
		label := prefix + "metadata_" + strings.Map(labelRune, key)
		labels[label] = max(labels[label], value)
	}
	return targetGroup{Targets: []string{net.JoinHostPort(i.Address, port)}, Labels: labels}
}

// labelRune replaces the characters that the name of a label can't have.
func labelRune(r rune) rune {
	isLower := r >= 'a' && r <= 'z'
	isUpper := r >= 'A' && r <= 'Z'
	isLetter := isLower || isUpper
	isDigit := r >= '0' && r <= '9'
	if isLetter || isDigit {
		return r
	}
	return '_'
}
