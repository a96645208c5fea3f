package consul

import (
	"cmp"
	"slices"
	"strings"

	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// healthEntry is an element of the response to health/service.
type healthEntry struct {
	Node    wireNode
	Service wireService
	Checks  []wireCheck
}

// catalogEntry is an element of the response to catalog/service.
type catalogEntry struct {
	ID                       string
	Node                     string
	Address                  string
	Datacenter               string
	TaggedAddresses          map[string]string
	NodeMeta                 map[string]string
	ServiceKind              string
	ServiceID                string
	ServiceName              serviceName
	ServiceTags              []string
	ServiceAddress           string
	ServiceTaggedAddresses   map[string]taggedAddress `json:",omitempty"`
	ServiceWeights           weights
	ServiceMeta              map[string]string
	ServicePort              int
	ServicePorts             []namedPort `json:",omitempty"`
	ServiceSocketPath        string
	ServiceEnableTagOverride bool
	ServiceProxy             *proxy
	ServiceConnect           *connect
	ServiceLocality          *locality
	CreateIndex              uint64
	ModifyIndex              uint64
}

func (c *call) showInCatalog(i *registry.Instance, host node.Host) catalogEntry {
	n := c.showNode(host)
	s := showService(i)
	return catalogEntry{
		ID:                       n.ID,
		Node:                     n.Node,
		Address:                  n.Address,
		Datacenter:               n.Datacenter,
		TaggedAddresses:          n.TaggedAddresses,
		NodeMeta:                 n.Meta,
		ServiceKind:              s.Kind,
		ServiceID:                s.ID,
		ServiceName:              s.Service,
		ServiceTags:              s.Tags,
		ServiceAddress:           s.Address,
		ServiceTaggedAddresses:   s.TaggedAddresses,
		ServiceWeights:           s.Weights,
		ServiceMeta:              s.Meta,
		ServicePort:              s.Port,
		ServicePorts:             s.Ports,
		ServiceSocketPath:        s.SocketPath,
		ServiceEnableTagOverride: s.EnableTagOverride,
		ServiceProxy:             s.Proxy,
		ServiceConnect:           s.Connect,
		ServiceLocality:          s.Locality,
		CreateIndex:              s.CreateIndex,
		ModifyIndex:              s.ModifyIndex,
	}
}

func healthOfService(c *call) (Response, error) {
	onlyPassing, err := c.flag("passing")
	if err != nil {
		return Response{}, err
	}
	return serveService[healthEntry](c, func(l *list, i *registry.Instance, host node.Host) {
		checks := slices.Concat(checksOfHost(host), checksOfInstance(i, idOf(i), host))
		if !onlyPassing || aggregate(checks) == passing {
			entry := healthEntry{Node: c.showNode(host), Service: showService(i), Checks: checks}
			l.add(entry, strings.ToLower(host.Name), idOf(i))
		}
	})
}

func checksOfService(c *call) (Response, error) {
	c.params.Del("tag") // Consul ignores this parameter in health/checks.
	return serveService[wireCheck](c, func(l *list, i *registry.Instance, host node.Host) {
		addChecks(l, checksOfInstance(i, idOf(i), host))
	})
}

func catalogService(c *call) (Response, error) {
	return serveService[catalogEntry](c, func(l *list, i *registry.Instance, host node.Host) {
		l.add(c.showInCatalog(i, host), strings.ToLower(host.Name), idOf(i))
	})
}

// serveService responds to a blocking query about the service in the path with a list of elements
// of type T. Calls with the same query share the response.
func serveService[T any](c *call, add func(*list, *registry.Instance, node.Host)) (Response, error) {
	name := registry.FoldName(c.argument)
	if name == "" {
		return Response{}, badRequest("Missing service name")
	}
	if err := takeFilter[T](c); err != nil {
		return Response{}, err
	}

	serviceIndex := func(v node.View) (uint64, error) { return v.ServiceIndex(name) }
	view, err := c.read(node.Poll{Service: name}, serviceIndex)
	if err != nil {
		return Response{}, err
	}

	hosts := view.Hosts()
	build := func(l *list) []byte {
		// Load balancers read these lists. The lists of an agent and of a node have the stored
		// weights, because registrars compare them with what they have sent.
		scale := hosts.ScaleOf(name)
		for i := range l.from(hosts.InService(name)) {
			host := hosts.Of(i)
			if node.HasTags(i, c.params["tag"]...) && c.hasNodeMeta(host) {
				add(l, scale.Apply(i), host)
			}
		}
		return l.array()
	}
	service, err := view.Service(name)
	if err != nil || name == node.MembersService {
		return c.serveList(build)
	}

	body, err := view.ShareService(c.request.Context(), service, c.responseKey(name, hosts), c.encoder(build))
	return jsonResponse(body), err
}

// catalogServices responds with the tags of each service.
func catalogServices(c *call) (Response, error) {
	return serveAll[catalogEntry](c, func(l *list, view node.View, hosts node.Hosts) []byte {
		// A service is listed once, under the first spelling of its name that is found.
		spellings := map[string]string{} // by folded name
		tags := map[string][]string{}    // by spelling
		add := func(name string, more []string) {
			folded := registry.FoldName(name)
			spelling := cmp.Or(spellings[folded], name)
			spellings[folded] = spelling
			tags[spelling] = append(tags[spelling], more...)
		}

		instances := hosts.AllInstances()
		if c.filter == nil && !c.params.Has("node-meta") {
			// All instances count, so the summary that each service keeps is enough. Only the
			// members have no summary.
			summaries, _ := view.Summaries(l.ctx, registry.Query{}) // It can only fail for a query with a filter.
			for _, s := range summaries {
				add(s.Name, s.Tags)
			}
			instances = hosts.InService(node.MembersService)
		}
		for i := range l.from(instances) {
			host := hosts.Of(i)
			if !c.hasNodeMeta(host) {
				continue
			}
			if c.filter == nil || c.filter.matches(c.showInCatalog(i, host)) {
				add(i.DisplayService(), i.Tags)
			}
		}

		for name, list := range tags {
			tags[name] = slices.Compact(slices.Sorted(slices.Values(list)))
		}
		body := encode(tags)
		err := c.caller.Reserve(nil, len(body))
		if l.err == nil {
			l.err = err
		}
		return body
	})
}
