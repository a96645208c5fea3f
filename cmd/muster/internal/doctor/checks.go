package doctor

import (
	"fmt"
	"strings"

	"github.com/musterhq/muster/internal/escape"
)

// maxNamed limits how many services, instances or tokens one check names.
const maxNamed = 10

// Status is the outcome of a check.
type Status string

// The values of a [Status].
const (
	OK      Status = "ok"
	Note    Status = "note"    // a past event, which does not reflect the current state
	Skipped Status = "skipped" // the check lacks evidence, and has found no problem in the rest
	Warning Status = "warning" // needs attention, but it is still safe to restart a node
	Failed  Status = "failed"
)

// Report holds the results of all checks.
type Report struct {
	// Status is the worst of the results, and never [Note] or [Skipped]. A skipped check counts as a
	// warning, because it may have missed a problem.
	Status  Status   `json:"status"`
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

// orOKWithout is like orOK, but the check counts as skipped if it lacks the evidence of some nodes.
func (f *findings) orOKWithout(unchecked []*node, format string, args ...any) findings {
	if len(*f) == 0 && len(unchecked) > 0 {
		return skip("found no problem, but could not check " + names(unchecked))
	}
	return f.orOK(format, args...)
}

// limited replaces the findings beyond maxNamed with a warning that counts them.
func (f findings) limited(what, hint string) findings {
	if more := len(f) - maxNamed; more > 0 {
		f = f[:maxNamed]
		f.add(Warning, "", fmt.Sprintf("additional %s: %d", what, more), hint)
	}
	return f
}

func skip(reason string) findings { return findings{{Status: Skipped, Message: reason}} }

// skipUnread is the result of a check whose request has failed.
func skipUnread(what string, err error) findings {
	return skip("could not read " + what + ": " + escape.Line(err.Error()))
}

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
		{group: "cluster", name: "capacity", run: s.checkCapacity},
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

	switch {
	case report.Count(Failed) > 0:
		report.Status = Failed
	case report.Count(Warning)+report.Count(Skipped) > 0:
		report.Status = Warning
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

// listOf joins up to maxNamed names, and counts the rest.
func listOf(names []string) string {
	if more := len(names) - maxNamed; more > 0 {
		return fmt.Sprintf("%s, and %d more", strings.Join(names[:maxNamed], ", "), more)
	}
	return strings.Join(names, ", ")
}
