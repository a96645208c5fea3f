package soak

import (
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/node/drain"
	"github.com/musterhq/muster/test/fakeservice"
	"github.com/musterhq/muster/test/testcluster"
)

const (
	// latency is the mean time of a call to a good version of payments.
	latency = 20 * time.Millisecond

	// faultTime is how long a fault lasts. It is longer than the leases of the instances.
	faultTime = 20 * time.Second

	// recoveryTime is how long a fault still counts after all nodes are ready again.
	recoveryTime = 5 * time.Second
)

// operate repeats the work of an operator for at least a duration. A round takes about a minute.
func (s *system) operate(duration time.Duration) {
	faults, injected, start := s.allFaults(), 0, time.Now()
	injectNext := func() {
		s.inject(faults[injected%len(faults)])
		s.makeLeader(s.cluster.Nodes[injected%2]) // The nodes that never restart lead in turn.
		injected++
	}
	for round := 1; time.Since(start) < duration; round++ {
		slow, withFault := round%3 == 0, round%2 == 0
		if withFault {
			s.release(slow, injectNext)
		} else {
			s.release(slow, func() {})
		}
		// a rolling restart
		s.replacePayments(s.startPayments(fakeservice.Behavior{Version: s.version, Latency: latency}))
		s.search[0].Kill()
		s.search = append(s.search[1:], s.startSearch())
	}
}

// release starts a new version of payments beside the old one, and calls a function during its rollout. It stops the
// version that has lost. A slow version must be rolled back.
func (s *system) release(slow bool, during func()) {
	b := fakeservice.Behavior{Version: s.newName("v"), Latency: latency}
	if slow {
		b.Latency *= 10
	}
	s.t.Logf("%s rollout of %s, slow: %t", time.Now().Format(time.StampMilli), b.Version, slow)
	canary := s.startPayments(b)
	result := make(chan error, 1)
	go func() {
		result <- s.tryMuster("rollout", "status", "payments", b.Version, "--timeout=2m")
	}()
	during()
	err := <-result
	switch {
	case !slow:
		s.check(err)
	case err == nil || !strings.Contains(err.Error(), "latency"):
		s.check(fmt.Errorf("the slow version was not rolled back; error: %w", err))
	}
	if err != nil {
		s.terminate(canary)
		return
	}
	s.version = b.Version
	s.replacePayments(canary)
}

func (s *system) replacePayments(next []*fakeservice.Instance) {
	s.terminate(s.payments)
	s.payments = next
}

// terminate drains and stops instances. Soon after a fault, the nodes may not know whether all callers have confirmed a
// drain. No call may fail even then.
func (s *system) terminate(instances []*fakeservice.Instance) {
	for _, i := range instances {
		recent := s.faults.since(time.Now().Add(-drain.Retention))
		if err := i.Terminate(); err != nil && recent.severity == noFault {
			s.check(fmt.Errorf("stop the instance at %s: %w; see services.log", i.Address, err))
		}
	}
}

// severity says how much of the cluster a fault affects.
type severity int

const (
	noFault severity = iota
	oneNode
	allNodes
)

type fault struct {
	name       string
	severity   severity
	node       *testcluster.Process // that fails, if it is only one
	leader     *testcluster.Process // when the fault begins
	begin, end func()
}

func (s *system) allFaults() []fault {
	n1, n2, n3 := s.cluster.Nodes[0], s.cluster.Nodes[1], s.cluster.Nodes[2]
	start := func() {
		n3.Start()
		s.usage.restarted(n3.Name, n3.PID())
	}
	onAll := func(action func(*testcluster.Process)) func() {
		return func() {
			for _, node := range s.cluster.Nodes {
				action(node)
			}
		}
	}
	return []fault{
		{"the leader is killed", oneNode, n3, n3, n3.Kill, start},
		{"the leader is paused", oneNode, n1, n1, n1.Pause, n1.Resume},
		{
			"all nodes are paused", allNodes, nil, n2, onAll((*testcluster.Process).Pause),
			onAll((*testcluster.Process).Resume),
		},
		{"a follower is paused", oneNode, n2, n1, n2.Pause, n2.Resume},
		{"the leader is restarted", oneNode, n3, n3, func() { s.check(n3.Stop()) }, start},
	}
}

// inject returns when the cluster has recovered from a fault.
func (s *system) inject(f fault) {
	s.makeLeader(f.leader)
	s.t.Logf("%s fault: %s", time.Now().Format(time.StampMilli), f.name)
	s.faults.begin(f)
	f.begin()
	time.Sleep(faultTime)
	f.end()
	s.cluster.AwaitReady()
	time.Sleep(recoveryTime)
	s.faults.end()
}

// makeLeader transfers the leadership. It tries twice, because the leader refuses if a busy node has not caught up in
// time.
func (s *system) makeLeader(node *testcluster.Process) {
	err := s.tryMuster("cluster", "transfer", node.Name)
	if err != nil && strings.Contains(err.Error(), "has not caught up with the log") {
		s.t.Log(err)
		err = s.tryMuster("cluster", "transfer", node.Name)
	}
	s.check(err)
}

// faultLog remembers the latest fault. That is enough, because faults are further apart than an activity takes.
// Its methods are safe for concurrent use.
type faultLog struct {
	mu     sync.Mutex
	latest fault
	ended  time.Time // zero during the fault
}

func (l *faultLog) begin(f fault) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.latest, l.ended = f, time.Time{}
}

func (l *faultLog) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ended = time.Now()
}

// since returns the fault between a time and now, or the zero value.
func (l *faultLog) since(t time.Time) fault {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ended.IsZero() || l.ended.After(t) {
		return l.latest
	}
	return fault{}
}
