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
// Clients such as fabio group these checks by Node and ServiceID, but a native ID is unique only within its service. So
// an ID belongs to the instance that the host itself has registered, or else to the oldest one. Others are shown as "ID
// of SERVICE". Native instances share an ID while both are in discovery, because one process often registers several
// services with the default ID.
func checksAcrossServices(l *list, hosts node.Hosts, selects func(node.Host) bool) iter.Seq[[]wireCheck] {
	type key struct{ node, id string }
	owners := map[key]idClaim{}
	for i := range l.from(hosts.AllInstances()) {
		host := hosts.Of(i)
		k := key{strings.ToLower(host.Name), idOf(i)}
		if owner, taken := owners[k]; selects(host) && (!taken || claimOf(i).since < owner.since) {
			owners[k] = claimOf(i)
		}
	}
	return func(yield func([]wireCheck) bool) {
		for i := range l.from(hosts.AllInstances()) {
			host, id := hosts.Of(i), idOf(i)
			if owner := owners[key{strings.ToLower(host.Name), id}]; owner.service != i.Service && (!owner.shares || !claimOf(i).shares) {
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
	since   uint64 // the lowest one wins
	shares  bool
}

func claimOf(i *registry.Instance) idClaim {
	if i.Consul != nil && i.Consul.Agent {
		return idClaim{service: i.Service}
	}
	return idClaim{service: i.Service, since: i.CreateIndex, shares: i.Consul == nil && i.Discoverable()}
}

// checksInState responds with all checks that have the status in the path.
func checksInState(c *call) (Response, error) {
	if c.argument == "" {
		return Response{}, badRequest("Missing check state")
	}
	return serveAll[wireCheck](c, func(view node.View, l *list) []byte {
		add := func(checks []wireCheck) {
			addChecks(l, slices.DeleteFunc(checks, func(check wireCheck) bool { return c.argument != "any" && c.argument != check.Status }))
		}
		hosts := view.Hosts()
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
	return serveAll[wireCheck](c, func(view node.View, l *list) []byte {
		hosts := view.Hosts()
		host, exists := hosts.Visible(hosts.Named(c.argument))
		for checks := range checksAcrossServices(l, hosts, func(other node.Host) bool { return other.Key == host.Key }) {
			exists = true
			addChecks(l, checks)
		}
		if exists {
			addChecks(l, checksOfHost(host))
		}
		return l.array()
	})
}
