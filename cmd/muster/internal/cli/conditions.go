package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/escape"
)

// Conditions returns the conditions of one service or of all, without the plain ones; see
// [api.ParamBrief]. It adds a hint that names the service to check first. An error is only a hint
// too, and the list then has the index 0.
func (p *Program) Conditions(ctx context.Context, service string) api.ConditionList {
	list, err := Fetch(ctx, &p.Connection, apiclient.ListConditions(service))
	switch {
	case errors.Is(err, api.ErrPathNotFound):
		p.Hintf("cannot tell whether services are working until the nodes are upgraded")
	case err != nil:
		p.Hintf("cannot tell whether services are working: %s", ErrorMessage(err))
	}
	if err != nil {
		return api.ConditionList{}
	}

	if list.FailedPlace != nil {
		p.Hintf("%s", DescribeFailedPlace(list.FailedPlace))
	}
	n := slices.IndexFunc(list.Services, func(s api.ServiceCondition) bool {
		return s.Service == list.CheckFirst || (service != "" && s.Condition.IsTrouble())
	})
	if n >= 0 {
		p.hintAbout(list.Services[n], list.Counts[api.ConditionDown]+list.Counts[api.ConditionDegraded])
	}
	return list
}

// DescribeFailedPlace returns, for example, "all 7 instances of 3 services in zone a have failed".
func DescribeFailedPlace(p *api.FailedPlace) string {
	where := "on machine "
	if p.Kind == api.PlaceZone {
		where = "in zone "
	}
	where += escape.Line(p.Name)
	return fmt.Sprintf("all %d instances of %d services %s have failed", p.Instances, p.Services, where)
}

// HintTrouble adds a hint if the service is down or degraded, or any service if the name is empty.
// For JSON and YAML, it sends no request.
func (p *Program) HintTrouble(ctx context.Context, service string) {
	if p.Connection.Format.Value == FormatTable {
		p.Conditions(ctx, service)
	}
}

func (p *Program) hintAbout(s api.ServiceCondition, inTrouble int) {
	lead := s.Service + " is " + string(s.Condition)
	if inTrouble > 1 || !s.Condition.IsTrouble() {
		lead = "check " + s.Service + " first"
	}
	var advice string
	if s.FailedRatio > 0 || len(s.FailedTries) > 0 {
		advice = "; see '" + escape.Command("muster calls %s", s.Service) + "'"
	}
	p.Hintf("%s: %s%s", lead, escape.Line(s.Message), advice)
}
