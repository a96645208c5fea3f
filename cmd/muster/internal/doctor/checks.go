package doctor

import (
	"fmt"
	"strings"
)

// Status is the outcome of a check.
type Status string

// The values of a [Status].
const (
	OK      Status = "ok"
	Note    Status = "note"    // a past event, which does not reflect the current state
	Skipped Status = "skipped" // another failure prevents the check
	Warning Status = "warning" // needs attention, but it is still safe to restart a node
	Failed  Status = "failed"
)

// Report holds the results of all checks.
type Report struct {
	Status  Status   `json:"status"` // the worst of the results; never [Note] or [Skipped]
	Results []Result `json:"results"`
}

// Result is one problem that a check has found, or the summary of a check that has found none.
type Result struct {
	Group   string `json:"group"`
	Check   string `json:"check"`
	Status  Status `json:"status"`
	Node    string `json:"node,omitempty"` // name; empty if the result is not about a single node
	Message string `json:"message"`
	Hint    string `json:"hint,omitempty"` // what to do about a warning or a failure
}

// Count returns the number of results with a status.
func (r Report) Count(status Status) (count int) {
	for _, result := range r.Results {
		if result.Status == status {
			count++
		}
	}
	return count
}

// findings are the results of one check.
type findings []Result

func (f *findings) add(status Status, node, message, hint string) {
	*f = append(*f, Result{Status: status, Node: node, Message: message, Hint: hint})
}

// orOK returns the findings, or a summary if there are none.
func (f *findings) orOK(format string, args ...any) findings {
	if len(*f) == 0 {
		f.add(OK, "", fmt.Sprintf(format, args...), "")
	}
	return *f
}

func skip(reason string) findings { return findings{{Status: Skipped, Message: reason}} }

// check is one of the checks in a report.
type check struct {
	group, name string
	run         func() findings

	// worksWithoutNodes is false for a check that is skipped unless some node has sent its
	// diagnosis.
	worksWithoutNodes bool
}

// checks returns all checks in the order of the report.
func (s *survey) checks() []check {
	return []check{
		{group: "cluster", name: "reachability", run: s.checkReachability, worksWithoutNodes: true},
		{group: "cluster", name: "quorum", run: s.checkQuorum, worksWithoutNodes: true},
		{group: "cluster", name: "health", run: s.checkHealth},
		{group: "cluster", name: "replication", run: s.checkReplication},
		{group: "cluster", name: "version", run: s.checkVersions},
		{group: "network", name: "peer_port", run: s.checkPeerPorts},
		{group: "network", name: "gossip_port", run: s.checkGossipPorts},
		{group: "network", name: "certificates", run: s.checkCertificates},
		{group: "network", name: "tokens", run: s.checkTokens},
		{group: "machines", name: "clock", run: s.checkClocks},
		{group: "machines", name: "disk_space", run: s.checkDiskSpace},
		{group: "machines", name: "disk_sync", run: s.checkDiskSync},
		{group: "services", name: "instances", run: s.checkInstances},
		{group: "services", name: "syncs", run: s.checkSyncs},
		{group: "services", name: "calls", run: s.checkCalls},
		{group: "services", name: "weights", run: s.checkWeights},
		{group: "services", name: "splits", run: s.checkSplits},
		{group: "services", name: "last_day", run: s.checkLastDay},
	}
}

func (s *survey) report() Report {
	report := Report{Status: OK}
	for _, check := range s.checks() {
		results := skip("no cluster member responded")
		if check.worksWithoutNodes || len(s.diagnosed()) > 0 {
			results = check.run()
		}
		for _, result := range results {
			result.Group = check.group
			result.Check = check.name
			report.Results = append(report.Results, result)
		}
	}

	for _, status := range []Status{Warning, Failed} {
		if report.Count(status) > 0 {
			report.Status = status
		}
	}
	return report
}

func names(nodes []*node) string {
	list := make([]string, len(nodes))
	for i, n := range nodes {
		list[i] = n.ID
	}
	return strings.Join(list, ", ")
}
