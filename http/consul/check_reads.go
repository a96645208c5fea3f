package consul

import (
	"iter"
	"slices"
	"strings"

	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

func addChecks(l *list, checks []wireCheck) {
	for _, c := range checks {
		l.add(c, strings.ToLower(c.Node), c.CheckID)
	}
}

// checksAcrossServices yields the checks of each instance on the selected hosts.
//
// Clients such as fabio group these checks by Node and ServiceID, but a native ID is unique only
// within its service. So each ID on a host has one owner: the instance that was registered through
// the agent's endpoints, or else the oldest instance. Other instances with that ID are shown as "ID
// of SERVICE". As an exception, a native instance shares the ID with a native owner while both are
// in discovery, because one process often registers several services with the default ID.
func checksAcrossServices(l *list, hosts node.Hosts, selects func(node.Host) bool) iter.Seq[[]wireCheck] {
	type idOnHost struct{ host, id string }
	owners := map[idOnHost]idClaim{}
	for i := range l.from(hosts.AllInstances()) {
		host := hosts.Of(i)
		if !selects(host) {
			continue
		}
		key := idOnHost{host: strings.ToLower(host.Name), id: idOf(i)}
		claim := claimOf(i)
		if owner, taken := owners[key]; !taken || claim.since < owner.since {
			owners[key] = claim
		}
	}

	return func(yield func([]wireCheck) bool) {
		for i := range l.from(hosts.AllInstances()) {
			host := hosts.Of(i)
			id := idOf(i)
			owner := owners[idOnHost{host: strings.ToLower(host.Name), id: id}]
			bothShare := owner.shares && claimOf(i).shares
			if owner.service != i.Service && !bothShare {
				id += " of " + i.Service
			}
			if selects(host) && !yield(checksOfInstance(i, id, host)) {
				return
			}
		}
	}
}

// idClaim decides which instance keeps an ID in [checksAcrossServices].
type idClaim struct {
	service string
	since   uint64 // the lowest value wins; 0 for an instance of the agent's endpoints
	shares  bool   // the instance is native and in discovery
}

func claimOf(i *registry.Instance) idClaim {
	if i.Consul != nil && i.Consul.Agent {
		return idClaim{service: i.Service}
	}
	return idClaim{
		service: i.Service,
		since:   i.CreateIndex,
		shares:  i.Consul == nil && i.Discoverable(),
	}
}

// checksInState responds with all checks that have the status in the path.
func checksInState(c *call) (Response, error) {
	if c.argument == "" {
		return Response{}, badRequest("Missing check state")
	}
	return serveAll[wireCheck](c, func(l *list, _ node.View, hosts node.Hosts) []byte {
		hasOtherStatus := func(check wireCheck) bool {
			return c.argument != "any" && c.argument != check.Status
		}
		add := func(checks []wireCheck) {
			addChecks(l, slices.DeleteFunc(checks, hasOtherStatus))
		}

		for _, host := range c.allHosts(l, hosts) {
			add(checksOfHost(host))
		}
		for checks := range checksAcrossServices(l, hosts, c.hasNodeMeta) {
			add(checks)
		}
		return l.array()
	})
}

// checksOfNode responds with the checks of the host in the path and of its instances.
func checksOfNode(c *call) (Response, error) {
	if c.argument == "" {
		return Response{}, badRequest("Missing node name")
	}
	return serveAll[wireCheck](c, func(l *list, _ node.View, hosts node.Hosts) []byte {
		host, exists := hosts.Visible(hosts.Named(c.argument))
		isThisHost := func(other node.Host) bool { return other.Key == host.Key }
		for checks := range checksAcrossServices(l, hosts, isThisHost) {
			exists = true
			addChecks(l, checks)
		}
		if exists {
			addChecks(l, checksOfHost(host))
		}
		return l.array()
	})
}
