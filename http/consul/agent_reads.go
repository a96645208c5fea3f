package consul

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// maxHashWait limits how long agent/service waits for another hash.
// Other blocking queries have the same limit.
const maxHashWait = 2 * defaultWait

// showOnAgent returns an instance as the agent's endpoints show it.
func (c *call) showOnAgent(i *registry.Instance) wireService {
	s := showService(i)
	s.Datacenter = c.node.Datacenter()
	s.CreateIndex = 0
	s.ModifyIndex = 0
	if s.Kind == "" {
		s.Proxy = nil
		s.Connect = nil
	}
	return s
}

// serveAgent responds with a list of elements of type T about the instances that the caller's host
// has registered through the agent's endpoints. It must not show other instances, because Nomad
// deregisters the tasks that it finds in this list and does not run itself.
func serveAgent[T any](
	c *call, build func(*list, node.Hosts, node.Host, []*registry.Instance) []byte,
) (Response, error) {
	if err := takeFilter[T](c); err != nil {
		return Response{}, err
	}
	view, err := c.readLatest()
	if err != nil {
		return Response{}, err
	}
	return c.serveList(func(l *list) []byte {
		hosts := view.Hosts()
		host := hosts.OfCaller()
		onlyInCatalog := func(i *registry.Instance) bool { return !i.Consul.Agent }
		own := slices.DeleteFunc(slices.Collect(hosts.Instances(host)), onlyInCatalog)
		return build(l, hosts, host, own)
	})
}

func agentServices(c *call) (Response, error) {
	return serveAgent[wireService](c, func(l *list, _ node.Hosts, _ node.Host, own []*registry.Instance) []byte {
		for _, i := range own {
			l.add(c.showOnAgent(i), i.Consul.ID)
		}
		return l.object()
	})
}

func agentChecks(c *call) (Response, error) {
	return serveAgent[wireCheck](c, func(l *list, hosts node.Hosts, host node.Host, own []*registry.Instance) []byte {
		host, _ = hosts.Visible(host)
		checks := registeredChecks(host)
		for _, i := range own {
			checks = append(checks, checksOfInstance(i, idOf(i), host)...)
		}
		for _, check := range checks {
			l.add(check, check.CheckID)
		}
		return l.object()
	})
}

// agentService responds with one instance. With the parameter hash, it waits until the hash of the
// response differs.
func agentService(c *call) (Response, error) {
	q, err := c.query()
	if err != nil {
		return Response{}, err
	}

	deadline := time.Now().Add(min(q.wait, maxHashWait))
	view, err := c.readLatest()
	for err == nil {
		i, refused := view.Hosts().AgentInstance(c.argument)
		if refused != nil {
			return Response{}, refused
		}
		if i == nil {
			return Response{}, refuse(http.StatusNotFound, "unknown service ID: %s", c.argument)
		}

		s := c.showOnAgent(i)
		s.ContentHash = fmt.Sprintf("%016x", xxhash.Sum64(encode(s)))
		if s.ContentHash != c.params.Get("hash") || !time.Now().Before(deadline) {
			c.header.Set("X-Consul-Contenthash", s.ContentHash)
			return c.respond(s)
		}

		change := node.Poll{Service: i.Service, After: view.Index(), Timeout: time.Until(deadline)}
		view, err = c.node.Wait(c.request.Context(), c.caller, node.Consistency{}, change)
	}
	return Response{}, err
}

// agentHealth is the health of an instance. It includes the checks of the instance's host.
type agentHealth struct {
	AggregatedStatus string
	Service          wireService
	Checks           []wireCheck
}

func (c *call) showHealth(i *registry.Instance, host node.Host) agentHealth {
	checks := slices.Concat(registeredChecks(host), checksOfInstance(i, idOf(i), host))
	return agentHealth{AggregatedStatus: aggregate(checks), Service: c.showOnAgent(i), Checks: checks}
}

func agentHealthByID(c *call) (Response, error) {
	view, err := c.readLatest()
	if err != nil {
		return Response{}, err
	}
	hosts := view.Hosts()
	i, err := hosts.AgentInstance(c.argument)
	if err != nil {
		return Response{}, err
	}
	if i == nil {
		const notFound = `{"AggregatedStatus":"critical","Service":null,"Checks":null}`
		return c.healthResponse("", jsonResponse([]byte(notFound))), nil
	}

	health := c.showHealth(i, hosts.Of(i))
	response, err := c.respond(health)
	return c.healthResponse(health.AggregatedStatus, response), err
}

func agentHealthByName(c *call) (Response, error) {
	var status string
	build := func(l *list, _ node.Hosts, host node.Host, own []*registry.Instance) []byte {
		var checks []wireCheck
		for _, i := range own {
			if i.Service == registry.FoldName(c.argument) {
				health := c.showHealth(i, host)
				l.add(health, i.Consul.ID)
				checks = append(checks, health.Checks...)
				status = aggregate(checks)
			}
		}
		return l.array()
	}

	response, err := serveAgent[agentHealth](c, build)
	if err != nil {
		return Response{}, err
	}
	return c.healthResponse(status, response), nil
}

// healthResponse sets the HTTP status of a response according to an aggregated status, so that load
// balancers can use the endpoint as a health check. The status "" means that no instance was found.
func (c *call) healthResponse(status string, response Response) Response {
	switch status {
	case passing:
	case warning:
		response.Status = http.StatusTooManyRequests
	case "":
		response.Status = http.StatusNotFound
		status = "not found"
	default:
		response.Status = http.StatusServiceUnavailable
	}
	c.header.Set("X-Consul-Reason", status)

	accept := c.request.Header.Get("Accept")
	prefersText := strings.HasPrefix(accept, "text/plain") && !strings.Contains(accept, api.TypeJSON)
	if c.params.Get("format") == "text" || prefersText {
		return textResponse(response.Status, status)
	}
	return response
}
