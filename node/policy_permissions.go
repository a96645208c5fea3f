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
// and the errors work as in [Node.Write]. Only an operator can change the access rules. Other
// callers may omit or repeat them, and their deletions keep them. A deletion never removes rules
// that are enforced.
func (n *Node) ChangePolicy(
	ctx context.Context, caller Caller, c fsm.PolicyChange, drain time.Duration,
) (api.PolicyResponse, uint64, error) {
	request := WriteRequest{Key: c.Key, Drain: drain}
	c.Policy = c.Policy.Normalize()
	c.Key = caller.ownKey(c.Key)
	c.By = caller.client()
	isOperator := n.allows(caller, auth.Operator, "")
	c.DeleteAccess = c.Delete && isOperator
	sentRules := c.Policy.Access
	if !isOperator {
		// The command keeps whichever rules it finds, so it can't undo a concurrent change by an
		// operator.
		c.Policy.Access = nil
	}

	if err := n.admitCommand(ctx, caller, c.Policy.Service, request, c); err != nil {
		return api.PolicyResponse{}, 0, err
	}
	if !isOperator && sentRules != nil {
		if err := n.requireSameRules(ctx, caller, c, sentRules); err != nil {
			return api.PolicyResponse{}, 0, err
		}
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

// requireSameRules returns an error if a caller who is not an operator has sent other access rules
// than the stored ones.
func (n *Node) requireSameRules(ctx context.Context, caller Caller, c fsm.PolicyChange, sent *registry.Access) error {
	// A node that is behind would refuse the current rules and accept outdated ones.
	if err := n.waitForReadIndex(ctx); err != nil {
		return err
	}
	stored := n.state().Policy(c.Policy.Service)
	if sent.String() == stored.AccessRules().String() || n.HasVersion1Members() {
		return nil
	}
	// The caller may have repeated rules that have changed since it read them. A failed
	// precondition tells it to read the policy again.
	if err := c.CheckPrecondition(stored); err != nil {
		return err
	}
	refusal := api.NewProblem(api.CodeForbidden, fmt.Sprintf(
		"only an operator can change the access rules of %s; omit the field access, or use an operator's credentials",
		c.Policy.Service))
	refusal.MissingPermission = &api.MissingPermission{Permission: auth.Operator}
	return n.refuse(caller, refusal)
}

// HasVersion1Members reports whether an upgrade from Muster 0.1 is not complete. Until it is, a node
// refuses no request that 0.1 accepts, so that the result does not depend on which node a client
// reaches. The state alone can't tell, because it changes its version only with the next write.
func (n *Node) HasVersion1Members() bool {
	return n.machine.State().Commands < 2 && n.log.SupportedCommands() < 2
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
