package story

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
)

// Transitions converts transitions for the API. The result is never nil.
func Transitions(transitions []*history.Transition) []api.Transition {
	list := make([]api.Transition, len(transitions))
	for n, t := range transitions {
		list[n] = api.Transition{
			Service: t.Service,
			ID:      t.ID,
			Version: t.Version,
			Address: t.Address,
			Index:   t.Index,
			Time:    time.Unix(0, t.Time).UTC(),
			From:    t.From.String(),
			To:      t.To.String(),
			Cause: api.Cause{
				Rule:     t.Cause.Rule.String(),
				Evidence: evidence(t),
				SeenBy:   append([]string{}, t.Cause.SeenBy...), // [] instead of null
				Term:     t.Cause.Term,
				Incident: apiIncident(t.Cause.Incident),
			},
		}
		if by := t.Cause.By; by != (codec.Client{}) {
			list[n].Cause.By = new(api.Origin(by))
		}
	}
	return list
}

func apiIncident(i *history.Incident) *api.Incident {
	if i == nil {
		return nil
	}
	return &api.Incident{
		Begin:        time.Unix(0, i.Begin).UTC(),
		End:          time.Unix(0, i.End).UTC(),
		Calls:        i.Calls,
		FailedCalls:  i.FailedCalls,
		Incomplete:   i.Incomplete,
		CallsStopped: i.CallsStopped,
		Result:       api.Result(i.Result),
		Version:      i.Version,
		Instances:    i.Instances,
	}
}

// evidence describes a cause in one string, such as "http: connection refused" or "port 8080 →
// 8081, checks".
func evidence(t *history.Transition) string {
	c := t.Cause
	switch {
	case c.Incident != nil:
		return describeIncidents(c.Incident)
	case c.Stage == history.StageStarted:
		return t.Version + " started at " + c.Evidence
	case c.Stage == history.StageProceeded:
		return t.Version + " at " + c.Evidence
	case c.Rule == history.RuleRollout:
		return t.Version + " " + verdict(c)
	case len(c.Changes) > 0:
		return listChanges(c.Changes)
	default:
		return joined(c.Check, ": ", c.Evidence)
	}
}

func listChanges(changes []history.FieldChange) string {
	var parts []string
	for _, change := range changes {
		part := change.Field
		if change.Old != "" || change.New != "" {
			part += fmt.Sprintf(" %s → %s", cmp.Or(change.Old, `""`), cmp.Or(change.New, `""`))
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, ", ")
}
