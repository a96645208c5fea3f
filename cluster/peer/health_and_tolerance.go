package peer

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/auth"
)

// View has the entries of all members at one moment, in the order in which they have joined.
type View []Entry

// Filter returns the entries for which a function returns true.
func (v View) Filter(keep func(Entry) bool) View {
	return slices.DeleteFunc(slices.Clone(v), func(e Entry) bool { return !keep(e) })
}

// leader returns the leader with the highest term, or the zero value if none responds.
func (v View) leader() (leader Entry) {
	for _, e := range v {
		if e.Leads() && e.Status.Term > leader.Status.Term {
			leader = e
		}
	}
	return leader
}

// links returns the [Status.Links] of this node.
func (v View) links() map[string]string {
	links := map[string]string{}
	for _, e := range v {
		switch {
		case e.Unreachable():
			links[e.RaftID] = DescribeError(e.Err)
		case e.Responds():
			links[e.RaftID] = DescribeError(e.ConnectErr)
		}
	}
	return links
}

// Health says whether a member could do its job now.
type Health struct {
	State   string // see [api.Node.Health]
	Problem string // why the member is unhealthy
}

// Health returns the health of each member by Raft id. A healthy member reports no problem, follows
// the leader and applies the log. It can also connect to all healthy voters, and they can connect
// to it. So any majority of healthy voters can elect a leader and commit writes.
func (v View) Health() map[string]Health {
	leader := v.leader()
	health := map[string]Health{}
	for _, e := range v {
		health[e.RaftID] = e.ownHealth(leader)
	}

	running := v.Filter(func(e Entry) bool {
		isUp := e.Responds() && !e.Status.Stopping
		return isUp && e.Status.Problem == ""
	})
	// Leave out the member with the worst links, until all remaining members are connected.
	for {
		worst, faults := running.worstConnected(leader.RaftID)
		if len(faults) == 0 {
			return health
		}
		// If its links are merely unknown, the member has just started or joined.
		health[worst] = Health{State: api.NodeCatchingUp}
		if i := slices.IndexFunc(faults, func(f string) bool { return f != unknownLink }); i >= 0 {
			health[worst] = Health{State: api.NodeUnhealthy, Problem: faults[i]}
		}
		running = running.Filter(func(e Entry) bool { return e.RaftID != worst })
	}
}

// ownHealth returns the health of a member without regard to its links.
// While there is no leader, a member is not expected to follow one, because it can't catch up then.
func (e Entry) ownHealth(leader Entry) Health {
	s := e.Status
	follows := s.Leader == leader.RaftID && s.Current
	awaitsVote := e.Voter && s.AwaitsVote
	lagsBehind := !follows || awaitsVote

	switch {
	case auth.IsTLSError(e.Err):
		// Only a running process can fail a handshake. This case comes first, because the last
		// status may be outdated.
		problem := DescribeError(e.Err) + "; check the nodes' certificates and ca.crt"
		return Health{State: api.NodeUnhealthy, Problem: problem}
	case s.Stopping:
		return Health{State: api.NodeStopped}
	case !e.Responds():
		return Health{State: api.NodeUnreachable}
	case s.Problem != "":
		return Health{State: api.NodeUnhealthy, Problem: s.Problem}
	case s.MissesWrites, leader.Leads() && lagsBehind:
		return Health{State: api.NodeCatchingUp}
	}
	return Health{State: api.NodeHealthy}
}

// worstConnected returns the member with the most [View.linkFaults]. A broken link does not show
// which end is at fault, so this is the best guess. Voters are blamed before nonvoters, because the
// faults of a voter also count for the other members. In a tie, the leader is blamed last.
func (v View) worstConnected(leader string) (worst string, faults []string) {
	for _, voters := range []bool{true, false} {
		for _, e := range v.Filter(func(e Entry) bool { return e.Voter == voters }) {
			own := v.linkFaults(e)
			blamedInTie := len(own) == len(faults) && e.RaftID != leader
			if len(own) > len(faults) || blamedInTie {
				worst = e.RaftID
				faults = own
			}
		}
		if len(faults) > 0 {
			break
		}
	}
	return worst, faults
}

const unknownLink = "connectivity has not been tested yet"

// linkFaults describes each link between a member and a voter that does not work, or is an
// [unknownLink].
func (v View) linkFaults(e Entry) (faults []string) {
	check := func(from, to Entry) {
		if err, known := from.Status.Links[to.RaftID]; !known {
			faults = append(faults, unknownLink)
		} else if err != "" {
			text := fmt.Sprintf("%s cannot connect to %s: %s", from.CurrentName(), to.CurrentName(), err)
			faults = append(faults, text)
		}
	}
	for _, other := range v {
		if other.Voter && other.RaftID != e.RaftID {
			check(e, other)
			check(other, e)
		}
	}
	return faults
}

// FailureTolerance returns how many voters may fail, whichever they are, while the cluster still
// takes writes. It is 0 unless the leader is healthy and has the same voters as this node.
func (v View) FailureTolerance() int {
	leader := v.leader()
	health := v.Health()
	voters := v.Filter(func(e Entry) bool { return e.Voter })
	sameVoters := slices.EqualFunc(voters, leader.Status.Voters, func(e Entry, raftID string) bool {
		return e.RaftID == raftID
	})
	leaderTakesWrites := health[leader.RaftID].State == api.NodeHealthy && leader.Status.WriteError == nil
	if !leaderTakesWrites || !sameVoters {
		return 0
	}

	healthy := voters.Filter(func(e Entry) bool {
		return health[e.RaftID].State == api.NodeHealthy && slices.Equal(e.Status.Voters, leader.Status.Voters)
	})
	quorum := len(voters)/2 + 1
	return max(len(healthy)-quorum, 0)
}

// DescribeError returns the error of a call for an operator, or "" for nil.
// It starts with "TLS: " if the cause is a certificate.
func DescribeError(err error) string {
	if call, ok := errors.AsType[*url.Error](err); ok {
		err = call.Err // The URL of the call is of no use.
	}
	switch {
	case err == nil:
		return ""
	case auth.IsTLSError(err):
		return "TLS: " + err.Error()
	case errors.Is(err, context.DeadlineExceeded):
		return "request timed out"
	case errors.Is(err, fault.ErrNotLeader): // see [Port.serveCall]
		return "node is shutting down, or a different node now has its address"
	}
	return err.Error()
}
