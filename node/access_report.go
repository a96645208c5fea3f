package node

import (
	"context"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
)

// reportListener stores the report of a listener, if it is from the process that has registered the
// instance.
func (n *Node) reportListener(caller Caller, r api.ListenerReport) {
	r.Service = registry.FoldName(r.Service)
	i, err := n.state().Instance(r.Service, r.ID)
	if err != nil || !r.IsFrom(i) {
		return
	}
	if n.allows(caller, auth.UseIdentity, r.Service) {
		n.callMonitor.ReportListener(r, n.state().Len())
	}
}

// ServiceAccess returns the access rules of a service in a view, and who has connected to its
// instances. That shows the names and addresses of other clients, so it needs the permission to
// write the service.
func (n *Node) ServiceAccess(ctx context.Context, caller Caller, v View, service string) (api.ServiceAccess, error) {
	if err := n.authorize(caller, auth.Write, service); err != nil {
		return api.ServiceAccess{}, err
	}
	if err := caller.Reserve(nil, reportMemory); err != nil {
		return api.ServiceAccess{}, err
	}

	rules := v.state.Policy(service).AccessRules()
	s, err := v.Service(service)
	switch {
	case err == nil:
		return n.callMonitor.Access(ctx, service, rules, s.Instances()), nil
	case rules != nil:
		return n.callMonitor.Access(ctx, service, rules, slices.Values([]*registry.Instance{})), nil
	default:
		return api.ServiceAccess{}, err
	}
}

// verdictFor returns the worst verdict for the identities that callers with one name have, or "" if
// there are no rules.
func verdictFor(rules *registry.Access, identities []string) (verdict api.Verdict) {
	if rules == nil {
		return ""
	}
	for _, identity := range identities {
		if verdict == "" || verdict == api.Allowed {
			verdict = api.VerdictFor(rules, identity)
		}
	}
	return verdict
}
