package consul

import (
	"cmp"
	"log/slog"
	"net/http"
	"strings"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/ratelog"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/filtercache"
	"github.com/musterhq/muster/registry"
)

// API is Consul's API on one node. It is safe for concurrent use.
type API struct {
	node    *node.Node
	dnsAddr string
	keyLog  *slog.Logger
	routes  map[string][]Route // by the first part of the path
	filters filtercache.Cache[filterKey, *filter]
}

// New returns the API of a node. dnsAddr is the address of the node's DNS server, or "" if it has
// none. Reads of Consul's key-value store are reported to log.
func New(n *node.Node, dnsAddr string, log *slog.Logger) *API {
	a := &API{node: n, dnsAddr: dnsAddr, keyLog: ratelog.New(log), routes: map[string][]Route{}}
	for _, rt := range append(routes(), missingRoutes()...) {
		rt.api = a
		area, _, _ := strings.Cut(rt.path, "/")
		a.routes[area] = append(a.routes[area], rt)
	}
	return a
}

// Route is an endpoint of the API.
type Route struct {
	Name    string // in metrics and logs
	HasBody bool   // [Route.Serve] needs the body of the request

	method string // "" means any
	path   string // below /v1/; if it ends with a slash, the rest of the request's path is the argument of the call
	handle func(*call) (Response, error)
	api    *API
}

// RouteReport is the name of the routes that update a TTL check.
// They count as heartbeats in the limits.
const RouteReport = "consul_report"

func get(name, path string, handle func(*call) (Response, error)) Route {
	return Route{Name: "consul_" + name, method: http.MethodGet, path: path, handle: handle}
}

func put(name, path string, handle func(*call) (Response, error)) Route {
	return Route{Name: "consul_" + name, method: http.MethodPut, path: path, handle: handle}
}

// Method returns the method that the route allows, or "" for any.
func (rt Route) Method() string { return rt.method }

// Path returns the path of the route. If it ends with a slash, the argument follows.
func (rt Route) Path() string { return "/v1/" + rt.path }

func (rt Route) withBody() Route {
	rt.HasBody = true
	return rt
}

// routes lists the endpoints. The first one that matches a path is used.
func routes() []Route {
	return []Route{
		put("register", "agent/service/register", registerService).withBody(),
		put("deregister", "agent/service/deregister/", deregisterService),
		put("maintenance", "agent/service/maintenance/", setServiceMaintenance),
		put("maintenance", "agent/maintenance", setHostMaintenance),
		put("register_check", "agent/check/register", registerCheck).withBody(),
		put("deregister_check", "agent/check/deregister/", deregisterCheck),
		put("report", "agent/check/pass/", reportAs(registry.Healthy)),
		put("report", "agent/check/warn/", reportAs(registry.Warning)),
		put("report", "agent/check/fail/", reportAs(registry.Unhealthy)),
		put("report", "agent/check/update/", updateCheck).withBody(),

		get("agent", "agent/services", agentServices),
		get("agent", "agent/service/", agentService),
		get("agent", "agent/checks", agentChecks),
		get("agent", "agent/health/service/id/", agentHealthByID),
		get("agent", "agent/health/service/name/", agentHealthByName),

		get("cluster", "agent/self", self),
		get("cluster", "agent/host", hostInfo),
		get("cluster", "agent/members", members),
		get("cluster", "status/leader", leader),
		get("cluster", "status/peers", peers),
		get("cluster", "catalog/datacenters", datacenters),

		put("catalog_register", "catalog/register", registerInCatalog).withBody(),
		put("catalog_deregister", "catalog/deregister", deregisterFromCatalog).withBody(),

		get("service", "health/service/", healthOfService),
		get("service", "health/checks/", checksOfService),
		get("service", "catalog/service/", catalogService),
		get("services", "catalog/services", catalogServices),
		get("state", "health/state/", checksInState),
		get("nodes", "health/node/", checksOfNode),
		get("nodes", "catalog/nodes", catalogNodes),
		get("nodes", "catalog/node/", catalogNode),
		get("nodes", "catalog/node-services/", catalogNodeServices),
	}
}

// Find returns the route of a request, or false if its path does not belong to Consul's API. It
// does not clean the path, because names may contain slashes.
func (a *API) Find(r *http.Request) (Route, bool) {
	path, ok := strings.CutPrefix(r.URL.Path, "/v1/")
	area, _, _ := strings.Cut(path, "/")
	if !ok || a.routes[area] == nil {
		return Route{}, false
	}

	for _, rt := range a.routes[area] {
		if rt.matches(path) {
			rt.HasBody = rt.HasBody && r.Method == rt.method
			return rt, true
		}
	}
	return Route{Name: "consul_unmatched", api: a, handle: unknownEndpoint}, true
}

// matches reports whether the route serves a path below /v1/.
func (rt Route) matches(path string) bool {
	withoutSlash, takesArgument := strings.CutSuffix(rt.path, "/")
	if !takesArgument {
		return path == rt.path
	}
	if path == withoutSlash {
		return rt.method == "" // Only the routes of missing features also match without their last slash.
	}
	return strings.HasPrefix(path, rt.path)
}

func unknownEndpoint(*call) (Response, error) {
	return Response{}, refuse(http.StatusNotFound,
		"Invalid URL path: Muster does not implement this Consul API endpoint; see docs/reference/consul.md")
}

// Token returns the token in the header X-Consul-Token or in the parameter token, or "".
func (Route) Token(r *http.Request) auth.Secret {
	token := r.Header.Get("X-Consul-Token")
	if token == "" && strings.Contains(r.URL.RawQuery, "token=") {
		token = r.URL.Query().Get("token")
	}
	return auth.Secret(strings.TrimSpace(token))
}

// Serve handles the request of an admitted caller, and sets the headers of the response.
// Pass its error to [ResponseFor].
func (rt Route) Serve(r *http.Request, caller node.Caller, body []byte, header http.Header) (Response, error) {
	c := &call{
		API:      rt.api,
		request:  r,
		caller:   caller,
		route:    rt.path,
		argument: strings.TrimPrefix(r.URL.Path, "/v1/"+rt.path),
		params:   r.URL.Query(),
		body:     body,
		header:   header,
	}

	if rt.method != "" && r.Method != rt.method {
		header.Set("Allow", "OPTIONS,"+rt.method)
		if r.Method == http.MethodOptions {
			return Response{Status: http.StatusOK}, nil
		}
		return textResponse(http.StatusMethodNotAllowed, "method "+r.Method+" not allowed"), nil
	}

	if err := c.checkScopeParams(); err != nil {
		return c.finish(Response{}, err)
	}
	return c.finish(rt.handle(c))
}

// checkScopeParams refuses a request whose parameters name another namespace, partition, peer or
// data center.
func (c *call) checkScopeParams() error {
	if err := checkNamespace(c.params.Get("ns"), c.params.Get("partition"), c.params.Get("peer")); err != nil {
		return err
	}
	if strings.HasPrefix(c.route, "agent/") || c.route == "catalog/datacenters" {
		return nil // These endpoints are not about one data center, so they ignore the parameter.
	}
	return c.checkDatacenter(cmp.Or(c.params.Get("dc"), c.params.Get("datacenter")))
}

func (c *call) checkDatacenter(datacenter string) error {
	ours := c.node.Datacenter()
	if datacenter != "" && !strings.EqualFold(datacenter, ours) {
		return refuse(http.StatusInternalServerError,
			"No path to datacenter: this cluster only serves datacenter %q", ours)
	}
	return nil
}

// checkNamespace refuses the names of namespaces, partitions and peers, except for the default.
func checkNamespace(names ...string) error {
	for _, name := range names {
		if name != "" && name != "default" {
			return badRequest("Cannot use %.100q: Muster does not support namespaces, partitions or peers", name)
		}
	}
	return nil
}
