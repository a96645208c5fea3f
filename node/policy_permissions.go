package node

import (
	"context"
	"fmt"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/registry"
)

// Policy returns the policy of a service, or [registry.ErrPolicyNotFound].
func (v View) Policy(service string) (*registry.Policy, error) {
	if err := v.authorize(service); err != nil {
		return nil, err
	}
	if p := v.state.Policy(service); p != nil {
		return p, nil
	}
	return nil, fmt.Errorf("%w for service %q", registry.ErrPolicyNotFound, service)
}

// Policies returns the policies of all services, including services without instances.
func (v View) Policies() api.PolicyList {
	list := api.PolicyList{Index: v.Index(), Policies: []*registry.Policy{}}
	for p := range v.state.Policies() {
		if v.mayRead(p.Service) {
			list.Policies = append(list.Policies, p)
		}
	}
	return list
}

// ChangePolicy sets or deletes a policy, and returns the index of the change. The key, the drain
// and the errors work as in [Node.Write]. Unless the caller is an operator, the access rules stay
// as they are. A deletion never removes rules that are enforced.
func (n *Node) ChangePolicy(
	ctx context.Context, caller Caller, c fsm.PolicyChange, drain time.Duration,
) (api.PolicyResponse, uint64, error) {
	request := WriteRequest{Key: c.Key, Drain: drain}
	c.Policy = c.Policy.Normalize()
	c.Key = caller.ownKey(c.Key)
	c.By = caller.client()
	isOperator := n.allows(caller, auth.Operator, "")
	c.DeleteAccess = c.Delete && isOperator
	if !isOperator {
		c.Policy.Access = nil
	}

	if err := n.admitCommand(ctx, caller, c.Policy.Service, request, c); err != nil {
		return api.PolicyResponse{}, 0, err
	}

	setsAccess := c.DeleteAccess || c.Policy.Access != nil
	if setsAccess {
		// A node that is behind may have outdated rules that equal the new ones, and would then not
		// log the change.
		if err := n.waitForReadIndex(ctx); err != nil {
			return api.PolicyResponse{}, 0, err
		}
	}
	before := n.state().Policy(c.Policy.Service).AccessRules()
	result, err := n.proposeFor(ctx, caller, c, registry.MaxPolicyBytes)
	keepsAccess := c.Policy.Access.String() == before.String() || (c.Delete && before.Enforced())
	if setsAccess && !keepsAccess {
		n.auditChange(caller, err, "access rules changed",
			"service", c.Policy.Service, "access", c.Policy.Access.String())
	}
	if err != nil {
		return api.PolicyResponse{}, 0, err
	}

	var response api.PolicyResponse
	if result.Policy != nil {
		response.Policy = *result.Policy
	}
	if drain > 0 {
		response.DrainResult = n.drain(ctx, []string{c.Policy.Service}, result.Index, drain)
	}
	return response, result.Index, nil
}

// admitCommand returns an error if a command about one service must not be proposed.
func (n *Node) admitCommand(
	ctx context.Context, caller Caller, service string, request WriteRequest, c fsm.Command,
) error {
	if err := n.authorize(caller, auth.Write, service); err != nil {
		return err
	}
	if err := request.validate(); err != nil {
		return err
	}
	if err := c.Validate(); err != nil {
		return err
	}
	if err := n.usable(); err != nil {
		return err
	}
	return n.confirmToken(ctx, caller)
}
