package doctor

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/escape"
)

// minVoters is the smallest number of voters with which a cluster survives the loss of one.
const minVoters = 3

func (s *survey) checkReachability() (f findings) {
	// If no node responds at its own address, this machine is outside their network.
	// That is not a fault.
	inside := slices.ContainsFunc(s.nodes, func(n *node) bool { return n.directErr == nil })
	for _, n := range s.nodes {
		// A node that responds at an address in --addr need not respond at its own: the user may
		// have a tunnel to it.
		isSeed := slices.ContainsFunc(s.seeds, func(seed seed) bool { return seed.self.RaftID == n.RaftID })
		mustRespondDirectly := inside && !isSeed
		failsDirectly := mustRespondDirectly && n.directErr != nil
		unreachable := n.err != nil || failsDirectly
		wasStopped := !n.running() && n.Health == api.NodeStopped
		unresponsive := fmt.Sprintf("%s is not responding at %s: %v",
			n.ID, cmp.Or(n.HTTP, "its HTTP port"), n.directErr)
		_, tlsFails := errors.AsType[*apiclient.TLSError](n.directErr)
		switch {
		case wasStopped && !tlsFails:
			f.add(Failed, n.ID, n.ID+" was stopped",
				"Start the node. If it is no longer needed, run '"+
					escape.Command("muster cluster remove %s", n.ID)+"'.")
		case unreachable && tlsFails:
			message := fmt.Sprintf("%s is running at %s, but the TLS connection failed: %v", n.ID, n.HTTP, n.directErr)
			f.add(Failed, n.ID, message, tlsAdvice)
		case !n.running():
			f.add(Failed, n.ID, unresponsive,
				"Start the node, or check its network. If the node is permanently lost, replace it with a new one.")
		case unreachable:
			f.add(Failed, n.ID, unresponsive,
				"The node is running. Check its --advertise-http flag and its firewall, "+
					"or add a reachable address to --addr.")
		case n.diagnosisErr != nil:
			f.add(Failed, n.ID, fmt.Sprintf("%s failed to run its disk and network checks: %v", n.ID, n.diagnosisErr),
				"Check the node's log and the load on its machine.")
		}
	}

	for _, seed := range s.seeds {
		isMember := slices.ContainsFunc(s.nodes, func(n *node) bool {
			return n.RaftID == seed.self.RaftID || strings.HasSuffix(n.HTTP, seed.address)
		})
		switch {
		case isMember:
		case seed.err != nil:
			f.add(Warning, "", fmt.Sprintf("%s is not responding: %v", seed.address, seed.err),
				"Start the node at this address, or correct --addr.")
		case s.cluster.ID != "":
			f.add(Failed, seed.self.ID,
				fmt.Sprintf("%s at %s is not a member of cluster %s", seed.self.ID, seed.address, s.cluster.ID),
				"Correct --addr, or run '"+escape.Command("muster cluster --addr %s", seed.address)+
					"' to see the state of this node.")
		}
	}

	if !inside {
		return f.orOK("all nodes are reachable through --addr, but not at their advertised addresses")
	}
	return f.orOK("all nodes are reachable")
}

// checkQuorum advises a recovery only if too few voters run. A voter that runs but is not healthy
// still has its data, and the other checks say what it needs.
func (s *survey) checkQuorum() (f findings) {
	voters := s.nodesThat(func(n *node) bool { return n.Role == "voter" })
	var running, healthy int
	for _, n := range voters {
		if n.running() {
			running++
		}
		if n.Health == api.NodeHealthy {
			healthy++
		}
	}

	quorum := len(voters)/2 + 1
	count := fmt.Sprintf("%d of %d voters available", healthy, len(voters))
	if running > healthy {
		count = fmt.Sprintf("%d of %d voters running, %d healthy", running, len(voters), healthy)
	}
	switch {
	case s.cluster.ID == "":
		f.add(Failed, "", "no cluster has formed: "+s.cluster.Writes.Reason,
			"Start the other nodes, and check --join, --bootstrap-expect and the gossip ports.")
	case running < quorum && !s.cluster.Writes.Available:
		f.add(Failed, "", fmt.Sprintf("no quorum: %s, but writes require %d", count, quorum),
			"Start or repair the other voters. If their data is lost, see 'muster recover --help'.")
	case s.cluster.Leader == "":
		f.add(Failed, "", "no leader, so writes are failing: "+count,
			"Fix any problems with the peer ports or the disks. "+
				"If the network or the disks are slow, increase --raft-multiplier.")
	case !s.cluster.Writes.Available:
		f.add(Failed, "", "writes are failing: "+s.cluster.Writes.Reason,
			"Fix the other failures in this report. Run 'muster cluster events' to see what happened.")
	case len(voters) < minVoters:
		f.add(Warning, "", count+": writes will fail if a single node is lost",
			"Run three or five voters in production.")
	case healthy < quorum:
		f.add(Warning, "", count+": writes still succeed for now, but could start failing at any time",
			"Fix the failures listed in this report. Do not stop any nodes in the meantime.")
	case s.cluster.FailureTolerance == 0 && running > quorum:
		f.add(Warning, "", count+": writes may fail if a voter is lost",
			"Do not stop a healthy node until all voters are healthy.")
	case s.cluster.FailureTolerance == 0:
		f.add(Warning, "", count+": writes will fail if one more voter is lost",
			"Do not stop any nodes until all voters are available.")
	default:
		return f.orOK("leader: %s; %s; failure tolerance: %d",
			s.cluster.Leader, count, s.cluster.FailureTolerance)
	}
	return f
}

func (s *survey) checkHealth() (f findings) {
	for _, n := range s.nodes {
		if n.Health == api.NodeUnhealthy {
			f.add(Failed, n.ID, n.ID+" is unhealthy: "+n.Problem, "Fix this problem before stopping another node.")
		}
	}
	return f.orOK("none of the running nodes reports a health problem")
}

func (s *survey) checkReplication() (f findings) {
	if s.cluster.Leader == "" {
		return skip("the cluster has no leader")
	}
	for _, n := range s.nodes {
		cutOff := n.Health == api.NodeUnreachable && n.err == nil
		if n.Health == api.NodeCatchingUp || cutOff {
			applied := cmp.Or(n.AppliedIndex, n.self.AppliedIndex)
			message := fmt.Sprintf("%s is lagging or partitioned: its applied index is %d, and the commit index is %d",
				n.ID, applied, s.cluster.CommitIndex)
			f.add(Failed, n.ID, message,
				"If the node just started, wait for it to catch up. "+
					"Otherwise, check its disk, its CPU and its connection to the leader.")
		}
	}
	// The health of an unhealthy node does not tell whether it also lags.
	keepsUp := func(n *node) bool {
		isUpToDate := n.Health == api.NodeUnhealthy && n.AppliedIndex >= s.cluster.CommitIndex
		return n.Health == api.NodeHealthy || isUpToDate
	}
	unchecked := s.nodesThat(func(n *node) bool { return n.running() && !keepsUp(n) })
	return f.orOKWithout(unchecked, "the Raft commit index is %d; these nodes are keeping up: %s",
		s.cluster.CommitIndex, names(s.nodesThat(keepsUp)))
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
		f.add(Failed, "", "nodes are running different versions: "+strings.Join(versions, "; "),
			"Finish the upgrade: restart the remaining nodes with the new version, one at a time.")
	}
	return f.orOKWithout(s.unresponsive(), "%s", versions[0])
}

// checkCapacity compares the size of the registry with the capacity of each node, because any of
// them may become the leader. It only warns, since the remedy is to restart them with more memory.
func (s *survey) checkCapacity() (f findings) {
	const nearlyFull = 0.8 // as in the alert rules
	const refused = "new instances and updates that make an instance larger are refused"
	const advice = "Deregister unused instances, or give every node more memory. See docs/reference/limits.md."

	reported := func(n *node) bool { return n.diagnosis.RegistryCapacity > 0 }
	share := func(n *node) float64 {
		return float64(n.diagnosis.RegistrySize) / float64(n.diagnosis.RegistryCapacity)
	}
	usage := func(n *node) string {
		return fmt.Sprintf("%s of %s used",
			humanize.IBytes(n.diagnosis.RegistrySize), humanize.IBytes(n.diagnosis.RegistryCapacity))
	}
	nodes := s.nodesThat(reported)
	if len(nodes) == 0 {
		return skip("cannot tell whether the registry is full, because nodes of version 0.1 do not report its size")
	}
	fullest := slices.MaxFunc(nodes, func(a, b *node) int { return cmp.Compare(share(a), share(b)) })
	leader := fullest // Without a leader, assume the worst.
	if i := slices.IndexFunc(nodes, func(n *node) bool { return n.State == api.StateLeader }); i >= 0 {
		leader = nodes[i]
	}

	switch {
	case share(leader) >= 1:
		f.add(Warning, "", fmt.Sprintf("the registry is full (%s): %s, so deploys fail", usage(leader), refused),
			advice)
	case share(leader) >= nearlyFull:
		f.add(Warning, "", fmt.Sprintf("the registry is nearly full (%s); once it is, %s", usage(leader), refused),
			advice)
	case share(fullest) >= nearlyFull:
		message := fmt.Sprintf("%s has less memory than the leader; if it takes over, the registry will be full "+
			"or nearly full (%s)", fullest.ID, usage(fullest))
		f.add(Warning, fullest.ID, message, "Give all nodes the same amount of memory.")
	}
	unchecked := s.nodesThat(func(n *node) bool { return !reported(n) })
	return f.orOKWithout(unchecked, "the registry has room (%s)", usage(fullest))
}
