package server

import (
	"context"

	"github.com/musterhq/muster/health/check"
	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/fault"
)

// createChecker creates the part that runs health checks.
func (s *Server) createChecker() {
	own := newOwnEndpoints(s.listener.Addr().String(), s.config.PeerAddr, s.config.GossipAddr, s.member.PeerAddr(), s.DNSAddr())
	s.prober = probe.New(probe.Config{
		Guard:     probe.Guard{Loopback: s.onlyLocal(), Own: own.get, Allow: s.config.CheckAllow, Deny: s.config.CheckDeny},
		UserAgent: "muster/" + s.config.Version,
	})
	s.checker = check.NewChecker(check.Config{
		Name: s.config.ID, Cluster: s.member, Prober: s.prober,
		Peers: func() []string {
			own.update(s.member.Peers())
			return s.member.OtherNodes()
		},
	})
	s.member.Handle(check.CallPing, func(context.Context, []byte) ([]byte, error) {
		// This node does not know new instances if only other nodes receive new writes. Then the others must check them.
		return nil, s.node.MissesWrites()
	})
	s.member.Handle(check.CallConfirm, s.checker.HandleConfirm)
}

// createEvaluator creates the part that evaluates the results of health checks on the leader.
func (s *Server) createEvaluator() {
	s.evaluator = check.NewEvaluator(check.EvaluatorConfig{
		Term: func() (uint64, error) {
			if term := s.node.LeaderTerm(); term > 0 {
				return term, nil
			}
			return 0, fault.ErrNotLeader
		},
		State: s.machine.Catalog().State, History: s.machine.History, Propose: s.node.Decide,
	})
	s.member.Handle(check.CallReport, s.evaluator.HandleReport)
}
