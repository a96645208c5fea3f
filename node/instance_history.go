package node

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
)

// defaultTransitions is the limit of a query that has none.
const defaultTransitions = 1_000

// History returns the transitions of an instance, the newest first. They are kept for some time
// after the instance was removed. After that, the error is [registry.ErrServiceNotFound] or
// [registry.ErrInstanceNotFound].
func (v View) History(service, id string) ([]api.Transition, error) {
	v.caller = v.caller.withoutPublic()
	if err := v.authorize(service); err != nil {
		return nil, err
	}
	transitions := v.node.machine.History(service, id, v.Index())
	if _, err := v.state.Instance(service, id); err != nil && len(transitions) == 0 {
		return nil, err
	}
	return apiTransitions(transitions), nil
}

// Transitions returns the transitions that a query includes, up to the index of the view.
// A limit of 0 means 1,000.
func (v View) Transitions(q history.Query) (api.TransitionList, error) {
	v.caller = v.caller.withoutPublic()
	if err := v.node.authorizeList(v.caller, q.Service); err != nil {
		return api.TransitionList{}, err
	}

	q.UpTo = v.Index()
	q.Limit = cmp.Or(q.Limit, defaultTransitions)
	q.Visible = v.mayRead
	found := v.node.machine.Transitions(q)
	list := api.TransitionList{Index: v.Index(), Transitions: apiTransitions(found.Transitions), More: found.More}
	if !found.CompleteSince.IsZero() {
		list.CompleteSince = new(found.CompleteSince.UTC())
	}
	return list, nil
}

func apiTransitions(transitions []*history.Transition) []api.Transition {
	list := make([]api.Transition, len(transitions))
	for n, t := range transitions {
		list[n] = api.Transition{
			Service: t.Service,
			ID:      t.ID,
			Index:   t.Index,
			Time:    time.Unix(0, t.Time).UTC(),
			From:    t.From.String(),
			To:      t.To.String(),
			Cause: api.Cause{
				Rule:     t.Cause.Rule.String(),
				Evidence: evidence(t.Cause),
				SeenBy:   append([]string{}, t.Cause.SeenBy...), // [] instead of null
				Term:     t.Cause.Term,
			},
		}
		if by := t.Cause.By; by != (codec.Client{}) {
			list[n].Cause.By = new(api.Origin(by))
		}
	}
	return list
}

// evidence describes a cause in one string, such as "http: connection refused" or "port 8080 →
// 8081, checks".
func evidence(c *history.Cause) string {
	var parts []string
	for _, change := range c.Changes {
		part := change.Field
		if change.Old != "" || change.New != "" {
			part += fmt.Sprintf(" %s → %s", cmp.Or(change.Old, `""`), cmp.Or(change.New, `""`))
		}
		parts = append(parts, part)
	}
	if len(parts) > 0 {
		return strings.Join(parts, ", ")
	}
	if c.Check != "" && c.Evidence != "" {
		return c.Check + ": " + c.Evidence
	}
	return c.Check + c.Evidence
}
