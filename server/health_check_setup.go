package server

import (
	"context"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/gossip"
	"github.com/musterhq/muster/health/check"
	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/registry"
)

// createChecker creates the part that runs health checks.
func (s *Server) createChecker() {
	s.endpoints = &ownEndpoints{
		local:   []string{s.listener.Addr().String(), s.config.PeerAddr, s.config.GossipAddr, s.DNSAddr()},
		members: s.member.Addresses,
		lookup:  gossip.Resolve,
	}
	s.prober = probe.New(probe.Config{
		Guard: probe.Guard{
			Loopback: s.onlyLocal(),
			Own:      s.endpoints.get,
			Allow:    s.config.CheckAllow,
			Deny:     s.config.CheckDeny,
		},
		UserAgent:   "muster/" + s.config.Version,
		Certificate: s.tls.HealthCheckCertificate,
	})

	s.checker = check.NewChecker(check.Config{
		Name:         s.config.ID,
		Cluster:      s.member,
		Prober:       memberProber{server: s},
		Peers:        s.member.ActiveNodes,
		PeersChanged: s.member.Table.Changed,
	})
	check.CallConfirm.Handle(s.member, s.checker.HandleConfirm)
	check.CallResponses.Handle(s.member, s.checker.HandleResponses)
}

// memberProber brings the endpoints of the members up to date before each check and each
// confirmation. A list that only a timer updates would lack a new member for a moment.
type memberProber struct{ server *Server }

// Probe implements [check.Prober].
func (p memberProber) Probe(ctx context.Context, t probe.Target) probe.Result {
	s := p.server
	if err := s.member.AwaitAddresses(ctx); err != nil {
		return probe.Result{Outcome: probe.Error, Output: "cluster node addresses are not known yet"}
	}
	s.endpoints.update(ctx)
	return s.prober.Probe(ctx, t)
}

// checkRefusal implements [node.Config.CheckRefusal]. It does not wait for the addresses of all
// members as a probe does, because a probe still refuses those that are unknown here.
func (s *Server) checkRefusal(ctx context.Context, i *registry.Instance, c registry.Check) error {
	s.endpoints.update(ctx)
	return s.prober.Refusal(check.TargetOf(i, c))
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
		State:   s.machine.Catalog().State,
		History: s.machine.History,
		Propose: s.node.Decide,
	})
	check.CallReport.Handle(s.member, s.evaluator.HandleReport)
}

// onlyLocal reports whether this node listens on loopback addresses only. Its clients run on the
// same machine then, so checks of loopback addresses give them no access that they do not have
// already.
func (s *Server) onlyLocal() bool {
	apiIsLocal := IsLoopback(s.listener.Addr().String())
	clusterIsLocal := IsLoopback(s.config.PeerAddr) && IsLoopback(s.config.GossipAddr)
	return apiIsLocal && clusterIsLocal
}
