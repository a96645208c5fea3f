package http

import (
	"fmt"
	"maps"
	"math"
	nethttp "net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/gorilla/mux"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

func invalid(field, format string, args ...any) error {
	return &registry.InvalidError{Field: field, Reason: fmt.Sprintf(format, args...)}
}

// params are the query parameters of a request. A handler takes the parameters that it knows, and
// then calls [params.err]. That method returns the first error. A parameter that was not taken is
// an error too, because a misspelt parameter must not be ignored.
type params struct {
	unread   url.Values
	firstErr error
}

func newParams(r *nethttp.Request) *params {
	if r.URL.RawQuery == "" {
		return &params{}
	}
	values, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return &params{firstErr: invalid("query", "cannot be parsed: %v", err)}
	}
	return &params{unread: values}
}

func (p *params) err() error {
	if p.firstErr == nil && len(p.unread) > 0 {
		p.fail(slices.Min(slices.Collect(maps.Keys(p.unread))), "unknown parameter for this endpoint")
	}
	return p.firstErr
}

func (p *params) fail(name, format string, args ...any) {
	p.addError(invalid(name, format, args...))
}

func (p *params) addError(err error) {
	if p.firstErr == nil {
		p.firstErr = err
	}
}

func noParams(handle handlerFunc) handlerFunc {
	return func(w *response, r *nethttp.Request) error {
		if err := newParams(r).err(); err != nil {
			return err
		}
		return handle(w, r)
	}
}

// text takes a parameter. It returns false if the parameter is missing or if there was an error.
func (p *params) text(name string) (string, bool) {
	values := p.list(name)
	if len(values) == 0 {
		return "", false
	}
	if len(values) > 1 {
		p.fail(name, "specified %d times, but only one value is allowed", len(values))
	}
	return values[0], p.firstErr == nil
}

// list takes a parameter that can be repeated.
func (p *params) list(name string) []string {
	values := p.unread[name]
	delete(p.unread, name)
	if slices.Contains(values, "") {
		p.fail(name, "must not be empty; omit it if it is not needed")
	}
	return values
}

// pairs takes all parameters with a prefix. The keys of the result have no prefix.
// Values may be empty.
func (p *params) pairs(prefix string) map[string]string {
	var pairs map[string]string
	for name, values := range p.unread {
		key, ok := strings.CutPrefix(name, prefix)
		if !ok {
			continue
		}
		delete(p.unread, name)
		switch {
		case key == "":
			p.fail(name, "missing key; use %sKEY=VALUE", prefix)
		case len(values) > 1:
			p.fail(name, "specified %d times, but only one value is allowed", len(values))
		}
		if pairs == nil {
			pairs = make(map[string]string)
		}
		pairs[key] = values[0]
	}
	return pairs
}

func (p *params) index(name string) (uint64, bool) {
	text, ok := p.text(name)
	if !ok {
		return 0, false
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		p.fail(name, "must be a non-negative integer, not %q", text)
	}
	return n, err == nil
}

// flag takes a parameter that is true or false. The default is false.
func (p *params) flag(name string) bool {
	text, ok := p.text(name)
	valid := text == "true" || text == "false"
	if ok && !valid {
		p.fail(name, "must be true or false, not %q", text)
	}
	return text == "true"
}

func (p *params) duration(name string) (time.Duration, bool) {
	text, ok := p.text(name)
	if !ok {
		return 0, false
	}
	d, err := time.ParseDuration(text)
	if err != nil || d < 0 {
		p.fail(name, `must be a duration such as "2s" or "1m30s", not %q`, text)
		return 0, false
	}
	return d, true
}

// drain takes the time for a drain. It returns 0 if the parameter is missing.
func (p *params) drain() time.Duration {
	timeout, ok := p.duration(api.ParamDrain)
	if ok && timeout == 0 {
		p.fail(api.ParamDrain, "must be greater than 0s")
	}
	return timeout
}

// name takes a parameter that is the name of a service or the ID of an instance.
func (p *params) name(name string) string {
	text, ok := p.text(name)
	if ok && !registry.ValidName(text) {
		p.fail(name, "%q is not a valid name", text)
	}
	return text
}

// service takes a parameter that is the name of a service, and returns it in lower case.
func (p *params) service(name string) string { return registry.FoldName(p.name(name)) }

// services takes the names of services, and returns them in lower case. It does not validate them.
func (p *params) services(parameter string) (names []string) {
	for _, name := range p.list(parameter) {
		names = append(names, registry.FoldName(name))
	}
	return names
}

// time takes a parameter that is a time, or a duration before now. The default is the zero time.
func (p *params) time(name string) time.Time {
	text, ok := p.text(name)
	if !ok {
		return time.Time{}
	}
	if ago, err := time.ParseDuration(text); err == nil && ago >= 0 {
		return time.Now().Add(-ago)
	}

	// An unescaped + in a query is decoded as a space.
	at, err := time.Parse(time.RFC3339, strings.Replace(text, " ", "+", 1))
	if err != nil {
		p.fail(name,
			`must be a timestamp such as "2026-09-21T02:50:00Z" or a duration such as "2h" (meaning 2h ago), not %q`,
			text)
	}
	return at
}

func (p *params) period() (since, until time.Time) {
	since = p.time(api.ParamSince)
	until = p.time(api.ParamUntil)
	if !until.IsZero() && until.Before(since) {
		p.fail(api.ParamUntil, "must not be earlier than %s", api.ParamSince)
	}
	return since, until
}

// limit takes the maximum length of a list. It returns 0 if the parameter is missing.
func (p *params) limit() int {
	limit, ok := p.index(api.ParamLimit)
	if ok && limit == 0 {
		p.fail(api.ParamLimit, "must be at least 1")
	}
	return int(min(limit, math.MaxInt32))
}

// query takes the parameters that select instances, except the status.
func (h *handler) query(w *response, r *nethttp.Request, p *params) registry.Query {
	q := registry.Query{Tags: p.list(api.ParamTag), Metadata: p.pairs(api.ParamMeta)}
	p.addError(q.Validate())
	q.Zone, _ = p.text(api.ParamZone)
	if expression, ok := p.text(api.ParamFilter); ok {
		filter, err := h.node.CompileFilter(r.Context(), w.caller, expression)
		p.addError(err)
		q.Filter = filter
	}
	return q
}

// status takes the status of the selected instances.
// The default is "", which selects the instances that can be called.
func (p *params) status() registry.Status {
	text, _ := p.text(api.ParamStatus)
	status := registry.Status(text)
	p.addError(registry.Query{Status: status}.Validate())
	return status
}

// pathService returns the service in the path, in lower case.
func pathService(r *nethttp.Request) (string, error) {
	name, err := pathName(r, "service")
	return registry.FoldName(name), err
}

func pathInstance(r *nethttp.Request) (service, id string, err error) {
	if service, err = pathService(r); err != nil {
		return "", "", err
	}
	id, err = pathName(r, "id")
	return service, id, err
}

// pathName decodes and validates a variable of the path.
// It decodes only once, so "%252F" is not a valid name.
func pathName(r *nethttp.Request, variable string) (string, error) {
	raw := mux.Vars(r)[variable]
	name, err := url.PathUnescape(raw)
	if err != nil || !registry.ValidName(name) {
		return "", invalid(variable,
			`%q is not a valid name: use 1 to %d letters, digits or any of "._:-/", and do not start with a dot; `+
				`in a URL, write "/" as %%2F`,
			raw, registry.MaxNameBytes)
	}
	return name, nil
}
