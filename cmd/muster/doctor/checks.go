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
	Skipped Status = "skipped" // another failure prevents the check
	Warning Status = "warning" // the cluster needs no action now
	Failed  Status = "failed"
)

// Report has the results of all checks.
type Report struct {
	Status  Status   `json:"status"` // the worst of the results; never [Skipped]
	Results []Result `json:"results"`
}

// Result is one problem that a check has found, or the summary of a check that has found none.
type Result struct {
	Group   string `json:"group"`
	Check   string `json:"check"`
	Status  Status `json:"status"`
	Node    string `json:"node,omitempty"` // name; empty if the result is not about a single node
	Message string `json:"message"`
	Advice  string `json:"advice,omitempty"` // what to do about a warning or a failure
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

func (f *findings) add(status Status, node, message, advice string) {
	*f = append(*f, Result{Status: status, Node: node, Message: message, Advice: advice})
}

// orOK returns the findings, or a summary if there are none.
func (f *findings) orOK(format string, args ...any) findings {
	if len(*f) == 0 {
		f.add(OK, "", fmt.Sprintf(format, args...), "")
	}
	return *f
}

func skip(reason string) findings { return findings{{Status: Skipped, Message: reason}} }

func (s *survey) report() Report {
	report := Report{Status: OK}
	for _, check := range []struct {
		group, name string
		run         func() findings
		needsNode   bool
	}{
		{"cluster", "reachability", s.checkReachability, false},
		{"cluster", "quorum", s.checkQuorum, false},
		{"cluster", "health", s.checkHealth, true},
		{"cluster", "replication", s.checkReplication, true},
		{"cluster", "version", s.checkVersions, true},
		{"network", "peer_port", s.checkPeerPorts, true},
		{"network", "gossip_port", s.checkGossipPorts, true},
		{"network", "certificates", s.checkCertificates, true},
		{"network", "tokens", s.checkTokens, true},
		{"machines", "clock", s.checkClocks, true},
		{"machines", "disk_space", s.checkDiskSpace, true},
		{"machines", "disk_sync", s.checkDiskSync, true},
		{"services", "calls", s.checkCalls, true},
		{"services", "weights", s.checkWeights, true},
		{"services", "splits", s.checkSplits, true},
	} {
		results := skip("no member of a cluster has responded")
		if !check.needsNode || len(s.diagnosed()) > 0 {
			results = check.run()
		}
		for _, result := range results {
			result.Group, result.Check = check.group, check.name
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
