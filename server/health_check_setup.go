package server

import (
	"context"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/cluster/gossip"
	"github.com/musterhq/muster/health/check"
	"github.com/musterhq/muster/health/probe"
)

// createChecker creates the part that runs health checks.
func (s *Server) createChecker() {
	own := newOwnEndpoints(
		s.listener.Addr().String(), s.config.PeerAddr, s.config.GossipAddr, s.member.Self().PeerAddr, s.DNSAddr())
	s.prober = probe.New(probe.Config{
		Guard: probe.Guard{
			Loopback: s.onlyLocal(),
			Own:      own.get,
			Allow:    s.config.CheckAllow,
			Deny:     s.config.CheckDeny,
		},
		UserAgent:   "muster/" + s.config.Version,
		Certificate: s.tls.HealthCheckCertificate,
	})

	s.checker = check.NewChecker(check.Config{
		Name:    s.config.ID,
		Cluster: s.member,
		Prober:  s.prober,
		Peers: func() []string {
			own.update(s.member.Addresses())
			return s.member.ActiveNodes()
		},
	})
	check.CallConfirm.Handle(s.member, s.checker.HandleConfirm)
	check.CallResponses.Handle(s.member, s.checker.HandleResponses)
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

const (
	// resolveInterval is how often the host names of the nodes are resolved again.
	resolveInterval = time.Minute

	// resolveTimeout limits the lookup of one name.
	resolveTimeout = 2 * time.Second
)

// ownEndpoints are the addresses on which the nodes of this cluster listen. Health checks must not
// connect to them. The API also refuses checks by their header, but that covers neither tcp checks
// nor the peer and gossip ports.
type ownEndpoints struct {
	local    []string // addresses of this node
	resolved atomic.Pointer[[]netip.AddrPort]

	// Used only by update.
	addresses  []string
	resolvedAt time.Time
}

func newOwnEndpoints(local ...string) *ownEndpoints {
	e := &ownEndpoints{local: local}
	e.update(nil)
	return e
}

func (e *ownEndpoints) get() []netip.AddrPort { return *e.resolved.Load() }

// update adds the addresses of the other nodes. Only one goroutine may call it at a time.
func (e *ownEndpoints) update(members []string) {
	addresses := slices.Concat(e.local, members)
	slices.Sort(addresses)
	addresses = slices.Compact(addresses)
	if slices.Equal(addresses, e.addresses) && time.Since(e.resolvedAt) < resolveInterval {
		return
	}

	e.addresses = addresses
	e.resolvedAt = time.Now()
	var resolved []netip.AddrPort
	for _, address := range addresses {
		resolved = append(resolved, resolve(address)...)
	}
	e.resolved.Store(&resolved)
}

// resolve returns the IP addresses of a host:port, or nil if the name is unknown.
func resolve(address string) []netip.AddrPort {
	ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
	defer cancel()
	endpoints, _ := gossip.Resolve(ctx, address)
	return endpoints
}
