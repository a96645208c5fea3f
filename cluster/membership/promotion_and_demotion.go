package membership

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/audit"
	"github.com/musterhq/muster/cluster/peer"
)

const (
	// stabilization is how long a new node must be healthy before it becomes a voter.
	// It is multiplied by the multiplier of Raft's timeouts.
	stabilization = 2 * time.Second

	// replaceAfter is how long a node must be unreachable before another node can take its name or
	// its vote.
	replaceAfter = 10 * time.Second

	// minVoters is how many voters must remain when a dead voter loses its vote. If one of three
	// voters is dead, the cluster needs both live voters. A cluster of only those two would need
	// both as well, so taking the vote away would gain nothing.
	minVoters = 3
)

// change is a change of the configuration that the leader makes by itself.
type change struct {
	command raft.ConfigurationChangeCommand
	member  peer.Member
}

// manageMembers changes the configuration according to the statuses of the members while this node
// is the leader, until ctx ends.
func (m *Manager) manageMembers(ctx context.Context) {
	p := planner{
		deadAfter:       m.config.DeadAfter,
		stabilization:   m.raft.Scaled(stabilization),
		addressSettling: m.config.AddressSettling,
	}
	for m.awaitStatuses(ctx) && m.lockMembers(ctx) == nil {
		if m.raft.ReadyTerm() == 0 {
			p.wanted = nil
		} else if c, ok := p.next(m.leaderView()); ok {
			m.logChange(c, m.raft.ChangeMember(ctx, c.command, c.member))
		}
		m.unlockMembers()
	}
}

// leaderView returns the entries of all members, but counts their failures only since the election.
// Before the election, this node may itself have been cut off from the network.
func (m *Manager) leaderView() peer.View {
	view := m.peers.View()
	for i := range view {
		view[i].FailingFor = min(view[i].FailingFor, time.Since(m.raft.LeaderSince()))
	}
	return view
}

func (m *Manager) logChange(c change, err error) {
	log := m.log.With("node", c.member.Name, "raft_id", c.member.RaftID, "by", "leader")
	switch {
	case err != nil && !fault.IsUnknown(err):
		log.Debug("membership change failed; will retry", "change", c.command, "error", err)
	case c.command == raft.AddVoter:
		audit.Log(log, slog.LevelInfo, err, "promoted node to voter")
	case c.command == raft.DemoteVoter:
		audit.Log(log, slog.LevelWarn, err, "demoted unreachable node to non-voter",
			"hint", "the node will be promoted again when it returns; "+
				"if it is permanently lost, remove it with 'muster cluster remove'")
	case c.command == raft.RemoveServer:
		audit.Log(log, slog.LevelInfo, err, "removed unreachable non-voter because a new node has the same name")
	default:
		audit.Log(log, slog.LevelInfo, err, "updated node details in the Raft configuration",
			"raft_address", c.member.RaftAddress())
	}
}

// planner decides which members have a vote. A member without a vote stays in the configuration. So
// a node that returns with its disk, after whatever time, gets its vote back. Only an operator or a
// replacement removes a node, and that is final.
type planner struct {
	deadAfter, stabilization, addressSettling time.Duration

	// wanted has the time since which each call of next has found the reason for a change.
	wanted map[change]time.Time
}

// next returns the next change, if one is due.
//
// A dead voter loses its vote before a new node gets one. In the other order, there would be four
// voters with a dead one among them, and no quorum if the new node stopped as well. A demotion is
// safe at any time: a quorum then needs no more of the remaining voters than before.
func (p *planner) next(members peer.View) (change, bool) {
	promotions, updates := p.settledChanges(members)
	voters := members.Filter(func(e peer.Entry) bool { return e.Voter })
	for _, e := range members {
		dead := e.FailingFor >= p.deadAfter && len(voters) > minVoters
		replaceable := e.FailingFor >= replaceAfter && len(promotions) > 0
		losesVote := dead || replaceable
		if e.Voter && losesVote {
			return change{command: raft.DemoteVoter, member: e.Member}, true
		}
		if isReplaced(members, e) {
			return change{command: raft.RemoveServer, member: e.Member}, true
		}
	}

	if len(promotions) > 0 && len(voters.Filter(peer.Entry.Responds)) == len(voters) {
		return promotions[0], true
	}
	if len(updates) > 0 {
		return updates[0], true
	}
	return change{}, false
}

// settledChanges returns the promotions and the updates of addresses whose reasons have lasted long
// enough. Running nodes reach a member at its new address without an update, but a node that starts
// has only the configuration.
func (p *planner) settledChanges(members peer.View) (promotions, updates []change) {
	health := members.Health()
	before := p.wanted
	p.wanted = map[change]time.Time{}
	wantedFor := func(c change) time.Duration {
		p.wanted[c] = cmp.Or(before[c], time.Now())
		return time.Since(p.wanted[c])
	}

	for i, e := range members {
		healthy := health[e.RaftID].State == api.NodeHealthy
		needsVote := !e.Voter && !e.Status.NonVoter
		canVote := healthy && !nameTaken(members, i)
		if needsVote && canVote {
			promotion := change{command: raft.AddVoter, member: e.Member}
			if wantedFor(promotion) >= p.stabilization {
				promotions = append(promotions, promotion)
			}
		}

		// For an existing member, AddNonvoter only changes the address. A voter keeps its vote.
		update := change{command: raft.AddNonvoter, member: updated(members, e)}
		outdated := e.Responds() && update.member != e.Member
		if outdated && wantedFor(update) >= p.addressSettling {
			updates = append(updates, update)
		}
	}
	return promotions, updates
}
