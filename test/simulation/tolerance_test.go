package simulation

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// If any node reports that the cluster tolerates more failures, the cluster must take writes after that many voters
// were killed. The test runs a quarter as long as [TestConsistencyUnderFaultsInVirtualTime].
func TestReportedFailureToleranceIsTrue(t *testing.T) {
	simulateClusters(t, timeLimit(t)/4, func(s *simulation) {
		defer s.stop()
		for round := 0; round < 4 && !s.t.Failed(); round++ {
			s.awaitTolerance()
			s.checkTolerance()
			s.stats.rounds.Add(1)
		}
	})
}

// lastingFaults are the faults that do not change while they last. Nobody can promise anything about a node that keeps
// restarting, or about a link that loses random packets.
func lastingFaults() []faultKind {
	lasting := slices.DeleteFunc(slices.Clone(faults), func(f faultKind) bool {
		return strings.HasSuffix(f.name, "repeatedly") || f.name == "bad links"
	})
	return append(lasting,
		slices.Repeat([]faultKind{{"new connections blocked", severalNodes, (*simulation).blockNewConnections}}, 4)...)
}

// blockNewConnections is a new rule of a firewall between two nodes, which lets open connections pass.
func (s *simulation) blockNewConnections(n *node) (end func()) {
	other := s.otherNode(n)
	n.firewall.Store(other.config.PeerAddr, true)
	other.firewall.Store(n.config.PeerAddr, true)
	return both(n.firewall.Clear, other.firewall.Clear)
}

// checkTolerance injects faults, waits until the nodes must have noticed them, and tests the promise. Sometimes it ends
// the faults first, and tests the first promise after that.
func (s *simulation) checkTolerance() {
	endFaults := func() {}
	for range oneOf(s.random, 1, 1, 2) {
		endFaults = both(endFaults, s.injectFault(oneOf(s.random, lastingFaults()...), s.anyNode()))
	}
	for range oneOf(s.random, 0, 0, 30) { // An idle cluster hides more.
		s.leader().write(100 * time.Millisecond)
	}
	// the next probe, and the limit for a disk
	time.Sleep(35*time.Second + time.Duration(s.mix.multiplier)*10*time.Second)
	tolerance, when := s.reportedTolerance(), "during faults"
	if tolerance == 0 && s.random.IntN(2) == 0 {
		endFaults()
		endFaults, when = func() {}, "right after faults"
		s.eventually(s.membershipTime(), func() error {
			s.startMembers()
			if tolerance = s.reportedTolerance(); tolerance == 0 {
				return errors.New("no failure is tolerated after the last fault")
			}
			return nil
		})
	}
	defer endFaults()
	if tolerance == 0 {
		return
	}
	s.stats.addFault("tolerated failure " + when)
	for range tolerance {
		victim := oneOf(s.random, s.leader(), s.anyNode())
		s.log.Info("a tolerated failure", "victim", victim.config.Self.Name)
		victim.kill(s.random.IntN(2) == 0)
	}
	s.eventually(2*s.recoveryTime(), func() error {
		if !s.leader().write(5 * time.Second) {
			return fmt.Errorf("the cluster has promised to tolerate %d failures, and takes no writes after them",
				tolerance)
		}
		return nil
	})
}

// reportedTolerance returns the highest failure tolerance in the table of any node.
func (s *simulation) reportedTolerance() (highest int) {
	for _, n := range s.members() {
		if p := n.process(); p != nil {
			highest = max(highest, p.member.View().FailureTolerance())
		}
	}
	return highest
}

// awaitTolerance starts all members, and waits until each reports the full tolerance.
// So reporting 0 does not pass the test.
func (s *simulation) awaitTolerance() {
	s.eventually(s.membershipTime(), func() error {
		s.startMembers()
		for _, n := range s.members() {
			if p := n.process(); p == nil || p.member.View().FailureTolerance() != s.mix.voters/2 {
				return fmt.Errorf("%s does not report the full failure tolerance, although there is no fault",
					n.config.Self.Name)
			}
		}
		return nil
	})
}
