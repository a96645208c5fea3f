package calls

import (
	"time"

	"github.com/musterhq/muster/api/callreport"
)

// reportsPerWindow is how often a client reports within a window, at least. On average, the calls
// of half an interval are not yet reported. So a rate is at most 10% too low.
const reportsPerWindow = 5

// NextReport returns when a client should report again. Small registries get frequent reports, for
// plots with more detail. The interval grows with the number of clients, up to
// [callreport.ReportInterval], so that all clients together send about 20 reports per second. The
// number of clients is estimated from the registered instances, and from the open watches, because
// some clients register no instance.
func (m *Monitor) NextReport(instances int) time.Duration {
	const perClient = time.Second / 20
	nodes := len(m.cluster.NodeNames())
	m.mu.Lock()
	defer m.mu.Unlock()
	clients := max(instances, nodes*len(m.watches))
	interval := time.Duration(clients) * perClient
	return min(max(interval, callreport.MinReportInterval), callreport.ReportInterval)
}

// ShortestWindow returns the shortest window that has enough reports of each client.
// It is at most [callreport.Window].
func (m *Monitor) ShortestWindow(instances int) time.Duration {
	return (reportsPerWindow * m.NextReport(instances)).Round(time.Second)
}
