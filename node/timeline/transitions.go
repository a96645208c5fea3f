package timeline

import (
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
)

// Transitions converts records for the API, with their messages. The result is never nil.
func Transitions[R history.Record](records []R) []api.Transition {
	list := make([]api.Transition, len(records))
	for n, r := range records {
		list[n] = apiTransition(r)
	}
	return list
}

func apiTransition(r history.Record) api.Transition {
	head := r.Head()
	t := api.Transition{
		Service: head.Service,
		Index:   head.Index,
		Term:    head.Term,
		Time:    utc(head.Time),
		By:      apiOrigin(head.By),
		Message: message(r),
	}
	switch r := r.(type) {
	case *history.Transition:
		t.Kind = api.TransitionInstance
		t.Instance = apiInstanceChange(r)
	case *history.PolicyChange:
		t.Kind = api.TransitionPolicy
		t.Policy = &api.PolicyChange{Deleted: r.Deleted, Changes: apiFieldChanges(r.Changes)}
	case *history.RolloutChange:
		t.Kind = api.TransitionRollout
		t.Rollout = &api.RolloutChange{Version: r.Version, Stage: r.Stage.String(), Reason: r.Reason}
	case *history.IncidentChange:
		t.Kind = api.TransitionIncident
		t.Incident = apiIncident(&r.Incident)
	case *history.Failover:
		t.Kind = api.TransitionFailover
		t.Failover = &api.Failover{
			Ended:      r.Ended,
			Begin:      optionalUTC(r.Begin),
			Sites:      r.Sites,
			RemoteOnly: r.RemoteOnly,
		}
	case *history.ClusterChange:
		t.Kind = api.TransitionCluster
		t.Cluster = &api.ClusterChange{
			Action:     r.Action.String(),
			Node:       r.Start.Node,
			Version:    r.Start.Version,
			StartedAt:  optionalUTC(r.Start.At),
			AfterCrash: r.Start.AfterCrash,
		}
	}
	return t
}

func utc(nanoseconds int64) time.Time { return time.Unix(0, nanoseconds).UTC() }

// optionalUTC is like [utc], but returns the zero time for 0.
func optionalUTC(nanoseconds int64) time.Time {
	if nanoseconds == 0 {
		return time.Time{}
	}
	return utc(nanoseconds)
}

func apiOrigin(c *codec.Client) *api.Origin {
	switch {
	case c == nil:
		return nil
	case c.TokenID != "":
		return &api.Origin{Address: c.Address, UserAgent: c.UserAgent, Token: c.Name, TokenID: c.TokenID}
	default:
		return &api.Origin{Address: c.Address, UserAgent: c.UserAgent, Operator: c.Name}
	}
}

func apiInstanceChange(t *history.Transition) *api.InstanceChange {
	c := t.Cause
	change := &api.InstanceChange{
		ID:         t.ID,
		Version:    t.Version,
		Address:    t.Address,
		From:       t.From.String(),
		To:         t.To.String(),
		Cause:      c.Code.String(),
		NewProcess: c.NewProcess,
		NewVersion: c.NewVersion,
		Changes:    apiFieldChanges(c.Changes),
		Check:      c.Check,
		SeenBy:     c.SeenBy,
		Period:     c.Period,
		Host:       c.Host,
	}
	if c.Code == history.CauseMaintenance {
		change.Reason = c.Text
	} else {
		change.Output = c.Text
	}
	if c.Code == history.CauseLeaseExpired {
		change.Since = c.Since.String()
	}
	if exit := c.Exit; exit != nil {
		change.Exit = &api.Exit{Exit: exit.Exit, Failed: exit.Failed(), Count: exit.Count, First: utc(exit.First)}
	}
	return change
}

func apiFieldChanges(changes []history.FieldChange) (list []api.FieldChange) {
	for _, c := range changes {
		list = append(list, api.FieldChange{Field: string(c.Field), Key: c.Key, Old: c.Old, New: c.New})
	}
	return list
}

func apiIncident(i *history.Incident) *api.Incident {
	return &api.Incident{
		Ended:        i.Ended,
		Begin:        utc(i.Begin),
		End:          utc(i.End),
		Calls:        i.Calls,
		FailedCalls:  i.FailedCalls,
		Incomplete:   i.Incomplete,
		CallsStopped: i.CallsStopped,
		Result:       api.Result(i.Result),
		Version:      i.Version,
		Instances:    i.Instances,
	}
}
