package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/escape"
)

const (
	maxClockDifference = time.Second
	slowSync           = 100 * time.Millisecond // causes a warning
	maxSync            = 500 * time.Millisecond
	maxNamedServices   = 10 // in one message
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

func (s *survey) checkReachability() (f findings) {
	// If no node responds at its own address, this machine is outside their network. That is not a fault.
	inside := slices.ContainsFunc(s.nodes, func(n *node) bool { return n.directErr == nil })
	for _, n := range s.nodes {
		isSeed := slices.ContainsFunc(s.seeds, func(seed seed) bool { return seed.self.RaftID == n.RaftID }) // maybe by a tunnel
		unresponsive := fmt.Sprintf("%s does not respond at %s: %v", n.ID, cmp.Or(n.HTTP, "its HTTP port"), n.directErr)
		_, tlsFails := errors.AsType[*apiclient.TLSError](n.directErr)
		switch {
		case !n.running() && !tlsFails && n.Health == api.NodeStopped:
			f.add(Failed, n.ID, n.ID+" was stopped",
				"Start the node. If it is no longer needed, run 'muster cluster remove "+n.ID+"'.")
		case tlsFails && (n.err != nil || (inside && !isSeed)):
			f.add(Failed, n.ID, fmt.Sprintf("%s runs at %s, but TLS fails: %v", n.ID, n.HTTP, n.directErr), tlsAdvice)
		case !n.running():
			f.add(Failed, n.ID, unresponsive, "Start the node, or check its network. If it is lost, replace it with a new node.")
		case n.err != nil, n.directErr != nil && inside && !isSeed:
			f.add(Failed, n.ID, unresponsive,
				"The node runs. Check its --advertise-http and its firewall, or add an address that works to --addr.")
		case n.diagnosisErr != nil:
			f.add(Failed, n.ID, fmt.Sprintf("%s did not check its disk and network: %v", n.ID, n.diagnosisErr),
				"Read the log of the node, and check the load of its machine.")
		}
	}
	for _, seed := range s.seeds {
		isMember := slices.ContainsFunc(s.nodes, func(n *node) bool {
			return n.RaftID == seed.self.RaftID || strings.HasSuffix(n.HTTP, seed.address)
		})
		switch {
		case isMember:
		case seed.err != nil:
			f.add(Warning, "", fmt.Sprintf("%s does not respond: %v", seed.address, seed.err),
				"Start the node at this address, or correct --addr.")
		case s.cluster.ID != "":
			f.add(Failed, seed.self.ID,
				fmt.Sprintf("%s at %s is not a member of cluster %s", seed.self.ID, seed.address, s.cluster.ID),
				"Correct --addr, or run 'muster cluster --addr "+seed.address+"' to see the state of this node.")
		}
	}
	if !inside {
		return f.orOK("all nodes respond through --addr; this machine does not reach the addresses that they advertise")
	}
	return f.orOK("all nodes respond")
}

func (s *survey) checkQuorum() (f findings) {
	voters, available := 0, 0
	for _, n := range s.nodes {
		if n.Role != "voter" {
			continue
		}
		voters++
		if n.Health == api.NodeHealthy {
			available++
		}
	}
	quorum := voters/2 + 1
	count := fmt.Sprintf("%d of %d voters available", available, voters)
	switch {
	case s.cluster.ID == "":
		f.add(Failed, "", "no cluster has formed: "+s.cluster.Writes.Reason,
			"Start the other nodes, and check --join, --bootstrap-expect and the gossip ports.")
	case available < quorum && !s.cluster.Writes.Available:
		f.add(Failed, "", fmt.Sprintf("no quorum: %s, and writes need %d", count, quorum),
			"Start or repair the other voters. If their data is lost, see 'muster recover --help'.")
	case s.cluster.Leader == "":
		f.add(Failed, "", "no leader, so writes fail: "+count,
			"Repair the peer ports and the disks. If the network or the disks are slow, raise --raft-multiplier.")
	case !s.cluster.Writes.Available:
		f.add(Failed, "", "writes fail: "+s.cluster.Writes.Reason,
			"Repair the other failures in this report. 'muster cluster events' shows what has happened.")
	case voters < 3:
		f.add(Warning, "", count+": writes fail if one node fails", "Run three or five voters in production.")
	case s.cluster.FailureTolerance == 0:
		f.add(Warning, "", count+": writes fail if one more fails", "Do not stop a node until all voters are available.")
	default:
		return f.orOK("%s is the leader; %s, %d may fail", s.cluster.Leader, count, s.cluster.FailureTolerance)
	}
	return f
}

func (s *survey) checkHealth() (f findings) {
	for _, n := range s.nodes {
		if n.Health == api.NodeUnhealthy {
			f.add(Failed, n.ID, n.ID+" is unhealthy: "+n.Problem, "Remove this cause before you stop another node.")
		}
	}
	return f.orOK("no running node has a fault")
}

func (s *survey) checkReplication() (f findings) {
	if s.cluster.Leader == "" {
		return skip("the cluster has no leader")
	}
	for _, n := range s.nodes {
		if n.Health == api.NodeCatchingUp || (n.Health == api.NodeUnreachable && n.running()) {
			applied := cmp.Or(n.AppliedIndex, n.self.AppliedIndex)
			f.add(Failed, n.ID, fmt.Sprintf("%s lags or is cut off: it has applied index %d of %d", n.ID, applied, s.cluster.CommitIndex),
				"If the node has just started, wait. Otherwise check its disk, its CPU and its network to the leader.")
		}
	}
	healthy := slices.DeleteFunc(s.responding(), func(n *node) bool { return n.Health != api.NodeHealthy })
	return f.orOK("the log is at index %d, and is being applied on %s", s.cluster.CommitIndex, names(healthy))
}

func (s *survey) checkVersions() (f findings) {
	byVersion := map[string][]*node{}
	for _, n := range s.responding() {
		byVersion[n.self.Version] = append(byVersion[n.self.Version], n)
	}
	var versions []string
	for _, version := range slices.Sorted(maps.Keys(byVersion)) {
		versions = append(versions, version+" on "+names(byVersion[version]))
	}
	if len(versions) > 1 {
		f.add(Failed, "", "the versions differ: "+strings.Join(versions, "; "),
			"Finish the upgrade: restart the remaining nodes with the new version, one at a time.")
	}
	return f.orOK("%s", versions[0])
}

// linkTo returns a link without errors if the node has not reported one.
func (n *node) linkTo(other *node) api.Link {
	for _, link := range n.diagnosis.Links {
		if link.RaftID == other.RaftID {
			return link
		}
	}
	return api.Link{}
}

func (s *survey) checkPeerPorts() findings {
	f := s.checkPort("peer", "TCP", func(l api.Link) string { return l.PeerError })
	return f.orOK("the running nodes reach each other")
}

func (s *survey) checkGossipPorts() findings {
	if f := s.checkGossipKeys(); len(f) > 0 {
		return f // The probes fail then, whatever the firewall does.
	}
	f := slices.Concat(
		s.checkPort("gossip", "TCP", func(l api.Link) string { return l.GossipTCPError }),
		s.checkPort("gossip", "UDP", func(l api.Link) string { return l.GossipUDPError }),
	)
	return f.orOK("the running nodes reach each other over TCP and UDP")
}

// checkPort reports the running nodes whose port others can't reach.
//
// A node with a closed UDP port also gets no responses to its own probes. So the node that the fewest others reach is
// reported first, and its failed probes of these others are ignored.
func (s *survey) checkPort(port, protocol string, errorOf func(api.Link) string) (f findings) {
	blocked := map[*node][]*node{} // the nodes that can't reach a node
	for _, to := range s.nodes {
		for _, from := range s.diagnosed() {
			if to.running() && errorOf(from.linkTo(to)) != "" {
				blocked[to] = append(blocked[to], from)
			}
		}
	}
	for {
		to := slices.MaxFunc(s.nodes, func(a, b *node) int { return len(blocked[a]) - len(blocked[b]) })
		sources := blocked[to]
		if len(sources) == 0 {
			return f
		}
		link := sources[0].linkTo(to)
		advice := fmt.Sprintf("Allow %s between the %s ports of these nodes in both directions, and check --advertise-%[2]s of %s.",
			protocol, port, to.ID)
		if strings.HasPrefix(link.PeerError, api.TLSErrorPrefix) {
			advice = tlsAdvice
		}
		f.add(Failed, to.ID, fmt.Sprintf("%s can't reach %s over %s: %s", names(sources), to.ID, protocol, errorOf(link)), advice)
		delete(blocked, to)
		for _, from := range sources {
			blocked[from] = slices.DeleteFunc(blocked[from], func(n *node) bool { return n == to })
		}
	}
}

// checkClocks compares each clock with the median. The clock of this machine only decides between two medians.
func (s *survey) checkClocks() (f findings) {
	nodes := s.responding()
	slices.SortFunc(nodes, func(a, b *node) int { return cmp.Compare(a.clockOffset, b.clockOffset) })
	median := nodes[len(nodes)/2]
	if lower := nodes[(len(nodes)-1)/2]; lower.clockOffset.Abs() < median.clockOffset.Abs() {
		median = lower
	}
	for _, n := range nodes {
		difference := n.clockOffset - median.clockOffset
		if difference.Abs() <= maxClockDifference+n.clockError+median.clockError {
			continue
		}
		direction := "ahead of"
		if difference < 0 {
			direction = "behind"
		}
		f.add(Failed, n.ID,
			fmt.Sprintf("the clock of %s is %s %s that of %s",
				n.ID, difference.Abs().Round(100*time.Millisecond), direction, median.ID),
			"Synchronize the clocks with NTP. Times in the history and in logs are wrong; leases and writes still work.")
	}
	spread := nodes[len(nodes)-1].clockOffset - nodes[0].clockOffset
	return f.orOK("the clocks differ by about %s", max(time.Millisecond, spread.Round(time.Millisecond)))
}

func (s *survey) checkDiskSpace() (f findings) {
	least := uint64(math.MaxUint64)
	for _, n := range s.diagnosed() {
		d := n.diagnosis
		least = min(least, d.DiskFree)
		space := fmt.Sprintf("%s free, %s reserved", humanize.IBytes(d.DiskFree), humanize.IBytes(d.DiskReserve))
		const advice = "Free some space or enlarge the disk. Do not delete files of the node."
		switch {
		case d.DiskFull:
			f.add(Failed, n.ID, "the disk of "+n.ID+" is full: "+space, advice)
		case d.DiskFree/2 < d.DiskReserve:
			f.add(Warning, n.ID, "the disk of "+n.ID+" is nearly full: "+space, advice)
		}
	}
	return f.orOK("at least %s free", humanize.IBytes(least))
}

func (s *survey) checkDiskSync() (f findings) {
	var slowest time.Duration
	for _, n := range s.diagnosed() {
		duration := time.Duration(n.diagnosis.DiskSync).Round(10 * time.Microsecond)
		slowest = max(slowest, duration)
		slow := fmt.Sprintf("the disk of %s takes %s to sync a write", n.ID, duration.Round(time.Millisecond))
		const advice = "Stop other processes that write to this disk, or move the data directory to a faster disk."
		switch {
		case n.diagnosis.DiskError != "":
			f.add(Failed, n.ID, n.ID+" can't write to its disk: "+n.diagnosis.DiskError,
				"Check the file system and the kernel log. If the disk is broken, replace the node.")
		case duration > maxSync:
			f.add(Failed, n.ID, slow, advice)
		case duration > slowSync:
			f.add(Warning, n.ID, slow, advice)
		}
	}
	return f.orOK("the slowest disk syncs a write in %s", slowest)
}

func (s *survey) checkWeights() (f findings) {
	if s.servicesErr != nil || !s.cluster.Writes.Available {
		return skip("the services could not be listed")
	}
	var mixed []string
	for _, service := range s.services {
		if service.MixedWeights {
			mixed = append(mixed, service.Name)
		}
	}
	if more := len(mixed) - maxNamedServices; more > 0 {
		mixed = append(mixed[:maxNamedServices], fmt.Sprintf("and %d more", more))
	}
	if len(mixed) > 0 {
		f.add(Warning, "",
			"an instance with Consul's default weight 1 gets a hundredth of the calls of one with Muster's default 100, in "+
				strings.Join(mixed, ", "),
			"Unless that is intended, set Weights.Passing to 100 in the registrations through Consul's API, or give the other instances the weight 1.")
	}
	return f.orOK("no service mixes the default weights of Consul and Muster")
}

// checkCalls only warns. Scripts use the exit status to decide whether a node may be restarted, and that does not
// depend on a service.
func (s *survey) checkCalls() (f findings) {
	if s.callsErr != nil || !s.cluster.Writes.Available {
		return skip("the calls could not be listed")
	}
	slices.SortStableFunc(s.calls.Services, func(a, b api.ServiceCalls) int { return cmp.Compare(b.Failed, a.Failed) })
	for _, service := range s.calls.Services {
		if problem := service.Problem(); problem != "" {
			f.add(Warning, "", service.Service+": "+escape.Line(problem), fmt.Sprintf("Run 'muster calls %s' for details.", service.Service))
		}
	}
	switch more := len(f) - maxNamedServices; {
	case more > 0:
		f = f[:maxNamedServices]
		f.add(Warning, "", fmt.Sprintf("further services with failures: %d", more), "Run 'muster calls' to see all.")
	case len(f) == 0 && len(s.calls.MissingNodes) > 0:
		return skip("the call reports of " + strings.Join(s.calls.MissingNodes, ", ") + " are missing")
	case len(s.calls.Services) == 0:
		return f.orOK("no calls were reported")
	}
	return f.orOK("less than 1%% of the calls to each service fail")
}

// checkSplits finds releases that were forgotten.
// It ignores splits with only shares of 0, because every rollout ends with one.
func (s *survey) checkSplits() (f findings) {
	if s.policiesErr != nil || !s.cluster.Writes.Available {
		return skip("the policies could not be listed")
	}
	for _, p := range s.policies.Policies {
		if age := time.Since(p.SplitSince.Time()); p.Split.Rest() < 100 && age > 24*time.Hour {
			f.add(Warning, "", fmt.Sprintf("%s: the split %s has not changed for %.0f hours", p.Service, p.Split, age.Hours()),
				fmt.Sprintf("Finish the release with 'muster rollout', or change the shares with 'muster split %s'.", p.Service))
		}
	}
	if more := len(f) - maxNamedServices; more > 0 {
		f = f[:maxNamedServices]
		f.add(Warning, "", fmt.Sprintf("further services with an old split: %d", more), "Run 'muster policy' to see all splits.")
	}
	return f.orOK("no release has been unfinished for a day")
}

func names(nodes []*node) string {
	list := make([]string, len(nodes))
	for i, n := range nodes {
		list[i] = n.ID
	}
	return strings.Join(list, ", ")
}
