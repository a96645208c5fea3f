package cli

import (
	"context"
	"slices"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/internal/escape"
)

// RecentCalls returns the calls to one service or to all, for the table of another command. It adds
// a hint about failures. An error is only a hint too, because the table is useful without the
// calls. For JSON and YAML, it sends no request and returns nil.
func (p *Program) RecentCalls(ctx context.Context, service string) []api.ServiceCalls {
	if p.Connection.Format.Value != FormatTable {
		return nil
	}
	list, err := Fetch(ctx, &p.Connection, apiclient.ListCalls(service, callreport.RecentWindow))
	if err != nil {
		p.Hintf("failed to fetch call statistics: %s", ErrorMessage(err))
	}
	p.HintMissingReports(list)

	hasNoProblem := func(s api.ServiceCalls) bool { return s.Problem() == "" }
	failing := slices.DeleteFunc(slices.Clone(list.Services), hasNoProblem)
	if len(failing) == 1 {
		p.Hintf("%s: %s; see '%s'", failing[0].Service, escape.Line(failing[0].Problem()),
			escape.Command("muster calls %s", failing[0].Service))
	} else if len(failing) > 1 {
		p.Hintf("%d services have failing calls or failing instances; see 'muster calls'", len(failing))
	}
	return list.Services
}

// HintMissingReports adds a hint if some nodes have not contributed their reports to a list of
// calls.
func (p *Program) HintMissingReports(list api.CallList) {
	if len(list.MissingNodes) > 0 {
		p.Hintf("call statistics may be incomplete: no response from %s", strings.Join(list.MissingNodes, ", "))
	}
	if len(list.IncompleteNodes) > 0 {
		p.Hintf("call statistics may be incomplete: no room for all reports on %s",
			strings.Join(list.IncompleteNodes, ", "))
	}
}
