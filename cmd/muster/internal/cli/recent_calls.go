package cli

import (
	"context"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/callreport"
)

// RecentCalls returns the calls to one service or to all, for the table of another command. An error
// is only a hint, because the table is useful without the calls. For JSON and YAML, it sends no
// request and returns nil.
func (p *Program) RecentCalls(ctx context.Context, service string) []api.ServiceCalls {
	if p.Connection.Format.Value != FormatTable {
		return nil
	}
	list, err := Fetch(ctx, &p.Connection, apiclient.ListCalls(service, callreport.RecentWindow))
	if err != nil {
		p.Hintf("failed to fetch call statistics: %s", ErrorMessage(err))
	}
	p.HintMissingReports(list)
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
