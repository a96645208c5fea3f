package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/pause"
)

const (
	// maxLag is how long a node may take to apply what was committed when the survey began. A limit in log entries would be
	// too low for a busy cluster and too high for an idle one.
	maxLag          = 3 * time.Second
	lagPollInterval = 100 * time.Millisecond

	// confirmDelay is the time between a survey that found a failure and the next one. An election takes about as long.
	confirmDelay = 1500 * time.Millisecond

	clockSamples = 3
)

// Run checks the cluster of the nodes at these addresses. One address is enough, and the cluster needs no leader. If a check
// fails, Run checks everything again and returns the second report, so that an election or a lost packet is not reported.
// It returns an error if no address answers or ctx ends.
func Run(ctx context.Context, addresses []string) (Report, error) {
	s, err := takeSurvey(ctx, addresses)
	if err != nil {
		return Report{}, err
	}
	if report := s.report(); report.Status != Failed {
		return report, nil
	}
	pause.For(ctx, confirmDelay)
	if s, err = takeSurvey(ctx, addresses); err != nil {
		return Report{}, err
	}
	return s.report(), nil
}

// survey is what the nodes have reported.
type survey struct {
	seeds   []seed
	cluster api.Cluster // the most recent view of a seed
	nodes   []*node     // the members in that view
}

// seed is an address that the user has given.
type seed struct {
	address string
	err     error
	self    api.Self
	view    api.Cluster
}

// node is a member of the cluster. The fields after err are valid if err is nil.
type node struct {
	api.Node
	err error

	self         api.Self
	clockOffset  time.Duration // how far the clock is ahead of this machine's
	clockError   time.Duration // how far clockOffset may be wrong
	diagnosis    api.Diagnosis
	diagnosisErr error
}

// running reports whether the node answers this machine or another node.
func (n *node) running() bool { return n.err == nil || n.State != api.StateUnknown }

func takeSurvey(ctx context.Context, addresses []string) (*survey, error) {
	s := &survey{seeds: make([]seed, len(addresses))}
	var requests sync.WaitGroup
	for i, address := range addresses {
		s.seeds[i].address = address
		requests.Go(func() { s.seeds[i].err = s.seeds[i].ask(ctx) })
	}
	requests.Wait()
	if err := cmp.Or(ctx.Err(), s.chooseView()); err != nil {
		return nil, err
	}
	for _, member := range s.cluster.Nodes {
		n := &node{Node: member}
		s.nodes = append(s.nodes, n)
		for _, seed := range s.seeds {
			if seed.err == nil && seed.self.RaftID == n.RaftID {
				n.HTTP = seed.address // It may be a tunnel to an address that this machine can't reach.
			}
		}
		requests.Go(func() { n.err = n.ask(ctx, s.cluster.CommitIndex) })
	}
	requests.Wait()
	return s, ctx.Err()
}

// chooseView chooses among the views of the first cluster that a seed belongs to.
func (s *survey) chooseView() error {
	var unreachable api.UnreachableError
	for _, seed := range s.seeds {
		newer := seed.view.Writes.Available || seed.view.CommitIndex > s.cluster.CommitIndex
		switch {
		case seed.err != nil:
			unreachable.Attempts = append(unreachable.Attempts, api.Attempt{Node: seed.address, Err: seed.err})
		case s.cluster.ID == "", seed.view.ID == s.cluster.ID && newer:
			s.cluster = seed.view
		}
	}
	if len(unreachable.Attempts) == len(s.seeds) {
		return &unreachable
	}
	return nil
}

func (s *seed) ask(ctx context.Context) error {
	client, err := api.NewPinned(s.address)
	if err != nil {
		return err
	}
	defer client.Close()
	if s.self, err = get(ctx, client, api.GetSelf()); err != nil {
		return err
	}
	s.view, err = get(ctx, client, api.GetCluster())
	return err
}

// ask collects the reports of the node, and waits up to maxLag until the node has applied the commit index.
func (n *node) ask(ctx context.Context, commitIndex uint64) error {
	if n.HTTP == "" {
		return errors.New("gossip has not found its address")
	}
	client, err := api.NewPinned(n.HTTP)
	if err != nil {
		return err
	}
	defer client.Close()
	start := time.Now()
	if err := n.readClock(ctx, client); err != nil {
		return err
	}
	n.diagnosis, n.diagnosisErr = get(ctx, client, api.GetDiagnosis())
	for late := false; n.self.AppliedIndex < commitIndex && !late; {
		pause.For(ctx, lagPollInterval)
		late = time.Since(start) >= maxLag
		if n.self, err = get(ctx, client, api.GetSelf()); err != nil {
			return err
		}
	}
	return nil
}

// readClock uses the fastest of several requests. The node has read its clock at some time during the request.
func (n *node) readClock(ctx context.Context, client *api.Client) (err error) {
	for i := range clockSamples {
		start := time.Now()
		if n.self, err = get(ctx, client, api.GetSelf()); err != nil {
			return err
		}
		if n.self.RaftID != n.RaftID {
			return fmt.Errorf("another node has this address: %s with the Raft id %s", n.self.ID, n.self.RaftID)
		}
		if half := time.Since(start) / 2; i == 0 || half < n.clockError {
			n.clockOffset, n.clockError = n.self.Time.Sub(start.Add(half)), half
		}
	}
	return nil
}

// get sends a request to the only node of a client. The error does not repeat the address.
func get[T any](ctx context.Context, client *api.Client, call api.Call[T]) (T, error) {
	response, err := api.Do(ctx, client, call)
	if unreachable, ok := errors.AsType[*api.UnreachableError](err); ok {
		err = unreachable.Attempts[0].Err
	}
	return response.Body, err
}

// answering returns the nodes that have answered this machine.
func (s *survey) answering() []*node {
	return slices.DeleteFunc(slices.Clone(s.nodes), func(n *node) bool { return n.err != nil })
}

// diagnosed returns the nodes that have measured their disk and their links.
func (s *survey) diagnosed() []*node {
	return slices.DeleteFunc(s.answering(), func(n *node) bool { return n.diagnosisErr != nil })
}
