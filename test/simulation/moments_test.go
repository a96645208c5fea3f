package simulation

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/musterhq/muster/api/fault"
)

// moment is something that a cluster does rarely, and at which the simulation aims its faults.
type moment struct {
	name  string
	scope scope // severalNodes if writes may fail because of it

	// cause makes the cluster do it. The returned function is called after the faults have ended.
	cause func(*simulation) (end func())

	// begins reports whether a message shows that it has begun. Nil means immediately.
	begins func(message) bool
}

var snapshotMoment = moment{name: "snapshot", cause: (*simulation).fallBehind, begins: is(snapshotPiece)}

var moments = []moment{
	{name: "any moment", cause: func(*simulation) func() { return func() {} }},
	{name: "loss of the leader", scope: severalNodes, cause: (*simulation).loseLeader, begins: is(preVote, vote)},
	{name: "election", scope: severalNodes, cause: (*simulation).loseLeader, begins: is(vote)},
	{name: "transfer", cause: (*simulation).transferOnce, begins: is(timeoutNow)},
	{name: "transfer and election", cause: (*simulation).transferOnce, begins: is(vote)},
	snapshotMoment, snapshotMoment,
	{
		name: "change of members", scope: severalNodes, cause: (*simulation).changeMembers,
		begins: func(m message) bool { return m.changesMember },
	},
}

func is(kinds ...kind) func(message) bool {
	return func(m message) bool { return slices.Contains(kinds, m.kind) }
}

// awaitMoment returns when a moment has begun, with the two nodes that are involved in it: a sender and a receiver.
func (s *simulation) awaitMoment(m moment) (involved []*node, end func()) {
	s.log.Info("moment is caused", "moment", m.name)
	end = m.cause(s)
	if m.begins != nil {
		if first, ok := s.schedule.await(s.recoveryTime(), m.begins); ok {
			s.stats.addFault("aimed at " + m.name)
			return []*node{first.from, first.to}, end
		}
	}
	return []*node{s.leader(), s.anyNode()}, end
}

// loseLeader kills or isolates the leader. Half of the time, it returns immediately.
func (s *simulation) loseLeader() (end func()) {
	leader := s.leader()
	if s.random.IntN(2) == 0 {
		leader.kill(s.random.IntN(2) == 0)
		return s.startAll
	}
	heal := s.isolate(leader)
	if s.random.IntN(2) == 0 {
		return heal
	}
	s.schedule.await(s.recoveryTime(), is(preVote))
	heal()
	return func() {}
}

func (s *simulation) transferOnce() (end func()) {
	leader := s.leader()
	to := s.otherNode(leader).config.Self.Name
	return s.inBackground(leader, func(ctx context.Context, p *process) { _, _ = p.member.TransferLeadership(ctx, to) })
}

// inBackground starts a call to a node. The returned function waits for its end.
func (s *simulation) inBackground(n *node, call func(context.Context, *process)) (wait func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		if p := n.process(); p != nil {
			call(ctx, p)
		}
	}()
	return func() { <-done }
}

// fallBehind isolates some nodes until the others have deleted entries that they lack. A leader among them keeps
// entries that are never committed.
func (s *simulation) fallBehind() (end func()) {
	first := oneOf(s.random, s.leader(), s.anyNode())
	away, heal := []*node{first}, s.isolate(first)
	wait := s.inBackground(first, func(context.Context, *process) { first.write(time.Second) })
	if len(s.members()) == 5 && s.random.IntN(2) == 0 {
		away = append(away, s.otherNode(first))
		heal = both(heal, s.isolate(away[1]))
	}
	through := oneOf(s.random, s.membersExcept(away...)...)
	for range s.mix.snapshotThreshold + s.mix.trailingLogs {
		if !through.write(s.recoveryTime()) {
			break
		}
	}
	time.Sleep(s.duration(snapshotInterval, 2*snapshotInterval))
	heal()
	return wait
}

// changeMembers adds nodes or removes one. A node that was removed keeps running until the faults have ended.
func (s *simulation) changeMembers() (end func()) {
	if members := s.members(); len(members) == len(s.nodes) || (len(members) > 3 && s.random.IntN(2) == 0) {
		leaving := s.anyNode()
		wait := s.inBackground(s.otherNode(leaving), func(ctx context.Context, p *process) {
			_, _ = p.member.RemoveNode(ctx, leaving.config.Self.Name, false, "")
		})
		return both(wait, func() { s.finishRemoval(leaving) })
	}
	for _, n := range s.nodes {
		if !n.isMember.Swap(true) {
			n.start()
			if s.random.IntN(2) == 0 {
				break
			}
		}
	}
	if s.random.IntN(2) == 0 { // Let the first change pass, and aim at the promotion.
		s.schedule.await(s.recoveryTime(), func(m message) bool { return m.changesMember })
		time.Sleep(time.Second)
	}
	return s.awaitVoters
}

// finishRemoval removes a node, unless that has succeeded during the faults.
func (s *simulation) finishRemoval(leaving *node) {
	s.eventually(s.membershipTime(), func() error {
		s.startMembers()
		p := s.otherNode(leaving).process()
		if p == nil {
			return errors.New("a node does not run")
		}
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if _, err := p.member.RemoveNode(ctx, leaving.config.Self.Name, false, ""); !errors.Is(err,
			fault.ErrNodeNotFound) {
			return err
		}
		return nil
	})
	leaving.isMember.Store(false)
	leaving.erase()
}

// awaitVoters waits until all members have their votes.
func (s *simulation) awaitVoters() {
	s.eventually(s.membershipTime(), func() error {
		s.startMembers()
		if !s.allVote() {
			return errors.New("not all members have a vote")
		}
		return nil
	})
}

// allVote reports whether all members run, and know that all of them are voters.
func (s *simulation) allVote() bool {
	members := s.members()
	return !slices.ContainsFunc(members, func(n *node) bool {
		p := n.process()
		return p == nil || p.member.VoteError() != nil || len(p.member.Voters()) != len(members)
	})
}
