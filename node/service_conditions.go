package node

import (
	"context"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/node/condition"
)

// Conditions says whether the services that the caller may read are working. Like [Node.Calls], it
// waits for other nodes. Do not change the maps in the result.
func (v View) Conditions(ctx context.Context, q condition.Query) (list api.ConditionList, err error) {
	n := v.node
	if err := n.authorizeList(v.caller, q.Service); err != nil {
		return list, err
	}
	if err := v.caller.Reserve(nil, reportMemory); err != nil {
		return list, err
	}

	instances := v.state.Len()
	window := max(callreport.RecentWindow, n.callMonitor.ShortestWindow(instances))
	inRotation := condition.InRotation(v.state)
	counted := n.incidents.Recent()
	evidence := condition.Evidence{
		State:             v.state,
		Age:               v.Age,
		Losses:            n.machine.Losses(condition.Matters),
		LatestFailover:    n.machine.LatestFailover,
		Reports:           n.callMonitor.Failures(ctx, window, condition.WithoutHeartbeats(v.state), inRotation),
		ReportInterval:    n.callMonitor.NextReport(instances),
		Window:            window,
		Counted:           counted.Failing,
		IsCountedComplete: counted.IsComplete,
		IsNewCluster:      n.peers.FormedCluster(),
	}
	err = n.Compute(ctx, v.caller, func(context.Context) error {
		list = evidence.List(q, condition.Reader{
			MayList:        v.mayRead,
			MaySeeActivity: n.readable(v.caller.withoutPublic()),
			MaySeeCall:     func(from, to string) bool { return n.maySeeCall(v.caller, from, to) },
		})
		return nil
	})
	return list, err
}
