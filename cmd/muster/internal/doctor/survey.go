package doctor

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

const (
	// confirmDelay is the time between a survey that found a failure and the next one.
	// An election takes about as long.
	confirmDelay = 1500 * time.Millisecond

	// viewTimeout limits the request for a seed's view of the cluster. That response is large, so
	// it never passes a wrong MTU, and the other checks need the time.
	viewTimeout = 3 * time.Second

	// clockSamples is how often the clock of a node is read; see [node.readClock].
	clockSamples = 3

	// maxTries limits the tries of a request that reaches a stopped node; see [isRefused].
	maxTries = 10
)

// Run checks the cluster of the nodes at these addresses. One address is enough, and it may be the
// address of a load balancer. The cluster needs no leader. The client must have been configured
// with the addresses.
//
// If a check fails, Run checks everything again and returns the second report, so that an election
// or a lost packet is not reported. It returns an error if no address responds, if the client lacks
// the permissions of an operator, or if ctx ends.
func Run(ctx context.Context, client *apiclient.Client, addresses []string) (Report, error) {
	s, err := takeSurvey(ctx, client, addresses)
	if err != nil {
		return Report{}, err
	}
	if report := s.report(); report.Status != Failed {
		return report, nil
	}
	concurrent.Sleep(ctx, confirmDelay)
	if s, err = takeSurvey(ctx, client, addresses); err != nil {
		return Report{}, err
	}
	return s.report(), nil
}

// survey is what the nodes have reported.
type survey struct {
	client  *apiclient.Client // has the credentials
	seeds   []seed
	cluster api.Cluster // the most recent view of the cluster that a seed has returned
	nodes   []*node     // the members in that view

	tokens    []api.Token
	tokensErr error

	services    []api.ServiceSummary
	servicesErr error

	deadSyncs    []deadSync
	deadSyncsErr error

	conditions    api.ConditionList // without the services that are plainly working
	conditionsErr error

	policies    api.PolicyList
	policiesErr error

	// These maps have services with automatic rollouts; see [survey.readRollouts].
	instances   map[string][]*registry.Instance // with any status; only if their versions differ
	running     map[string]api.Rollout          // only while a rollout is running
	rolloutsErr error

	lastDay    api.HistoryEventList
	lastDayErr error
}

// seed is an address that the user has given. If it belongs to a load balancer, each request may
// reach another node.
type seed struct {
	address string
	err     error
	self    api.Self
	view    api.Cluster
}

// node is a member of the cluster. The fields after err are valid if err is nil.
type node struct {
	api.Node
	seenAlive bool  // by another node; see [api.Link.Alive]
	directErr error // why it does not respond at the address that it advertises
	err       error // why it does not respond through the seeds either

	self         api.Self
	clockOffset  time.Duration // how far the clock is ahead of this machine's
	clockError   time.Duration // how far clockOffset may be wrong
	diagnosis    api.Diagnosis
	diagnosisErr error
}

// running reports whether the node responds to this machine or another node, if only with a TLS
// error, or calls another node.
func (n *node) running() bool {
	respondsToOthers := n.State != api.StateUnknown || n.Health == api.NodeUnhealthy
	seenByOthers := respondsToOthers || n.seenAlive
	return n.err == nil || seenByOthers
}

func takeSurvey(ctx context.Context, client *apiclient.Client, addresses []string) (*survey, error) {
	s := &survey{client: client, seeds: make([]seed, len(addresses))}
	var requests sync.WaitGroup
	for i, address := range addresses {
		s.seeds[i].address = address
		requests.Go(func() {
			seed := &s.seeds[i]
			seed.err = seed.ask(ctx, client)
			if seed.err != nil && len(addresses) == 1 {
				seed.err = seed.ask(ctx, client) // A load balancer may have chosen a node that hangs.
			}
		})
	}
	requests.Wait()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if err := s.chooseView(); err != nil {
		return nil, err
	}

	for _, member := range s.cluster.Nodes {
		n := &node{Node: member}
		s.nodes = append(s.nodes, n)
		requests.Go(func() { n.err = s.askNode(ctx, n) })
	}
	requests.Go(func() { s.readRegistry(ctx) })
	requests.Wait()

	for _, n := range s.nodes {
		if errors.Is(n.diagnosisErr, api.ErrForbidden) {
			return nil, n.diagnosisErr
		}
		n.seenAlive = slices.ContainsFunc(s.diagnosed(), func(other *node) bool { return other.linkTo(n).Alive })
	}
	return s, ctx.Err()
}

// errNoLeader is why the registry was not read.
var errNoLeader = errors.New("the cluster has no leader")

// readRegistry reads the services, the tokens and the history. That works while writes fail, but
// without a leader the responses could be arbitrarily old.
func (s *survey) readRegistry(ctx context.Context) {
	var requests sync.WaitGroup
	defer requests.Wait()
	read := func(err *error, request func() error) {
		*err = errNoLeader
		if s.cluster.Leader != "" {
			requests.Go(func() { *err = request() })
		}
	}

	read(&s.conditionsErr, func() (err error) {
		s.conditions, err = get(ctx, s.client, apiclient.ListConditions(""))
		return err
	})
	read(&s.servicesErr, func() error {
		// Without a filter, the node responds with the summaries that it keeps for each service.
		list, err := get(ctx, s.client, apiclient.ListServices(apiclient.Query{}))
		s.services = list.Services
		return err
	})
	read(&s.deadSyncsErr, func() (err error) {
		s.deadSyncs, err = findDeadSyncs(ctx, s.client)
		return err
	})
	read(&s.lastDayErr, func() (err error) {
		query := apiclient.TransitionQuery{Since: "24h", Limit: maxNamedEvents + 1}
		s.lastDay, err = get(ctx, s.client, apiclient.GetHistoryEvents(query))
		return err
	})
	if s.isSecure() {
		read(&s.tokensErr, func() error {
			list, err := get(ctx, s.client, apiclient.ListTokens())
			s.tokens = list.Tokens
			return err
		})
	}
	read(&s.policiesErr, func() (err error) {
		s.policies, err = get(ctx, s.client, apiclient.ListPolicies())
		return err
	})

	requests.Wait()
	read(&s.rolloutsErr, func() error { return s.readRollouts(ctx) })
}

// askNode asks a node at its own address. If that fails, it asks the seeds, which relay the
// requests to the node.
func (s *survey) askNode(ctx context.Context, n *node) error {
	relayTo := ""
	if s.sharesAddress() {
		relayTo = n.RaftID
	}
	n.directErr = n.ask(ctx, s.client, n.HTTP, relayTo)
	if n.directErr == nil {
		return nil
	}

	for _, seed := range s.seeds {
		// A seed can't relay to a node that the cluster does not reach.
		// Asking would only cost another timeout.
		mayRespond := seed.self.RaftID == n.RaftID || n.State != api.StateUnknown
		if seed.err != nil || !mayRespond {
			continue
		}
		if n.ask(ctx, s.client, seed.address, n.RaftID) == nil {
			return nil
		}
	}
	return n.directErr
}

// sharesAddress reports whether several nodes all advertise the same address, which must then
// belong to a load balancer.
func (s *survey) sharesAddress() bool {
	nodes := s.cluster.Nodes
	differs := func(n api.Node) bool { return n.HTTP != nodes[0].HTTP }
	return len(nodes) > 1 && !slices.ContainsFunc(nodes, differs)
}

// chooseView sets s.cluster to the most recent view that a seed has returned. If the seeds belong
// to different clusters, the first of these clusters counts. It returns an error if no seed has
// responded.
func (s *survey) chooseView() error {
	var unreachable apiclient.UnreachableError
	for _, seed := range s.seeds {
		newer := seed.view.Writes.Available || seed.view.CommitIndex > s.cluster.CommitIndex
		switch {
		case seed.err != nil:
			unreachable.Tries = append(unreachable.Tries, apiclient.FailedTry{Node: seed.address, Err: seed.err})
		case s.cluster.ID == "", seed.view.ID == s.cluster.ID && newer:
			s.cluster = seed.view
		}
	}
	if len(unreachable.Tries) < len(s.seeds) {
		return nil
	}
	for _, seed := range s.seeds {
		if errors.Is(seed.err, api.ErrUnauthorized) {
			return seed.err
		}
	}
	return &unreachable
}

func (s *seed) ask(ctx context.Context, user *apiclient.Client) error {
	client, err := user.Pin(s.address)
	if err != nil {
		return err
	}
	defer client.Close()
	if s.self, err = get(ctx, client, apiclient.GetSelf("")); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, viewTimeout)
	defer cancel()
	s.view, err = get(ctx, client, apiclient.GetCluster())
	return err
}

// ask collects the reports of the node at an address. If relayTo is empty, the node itself must
// respond there. Otherwise relayTo is the Raft id of the node, and any node at the address relays
// the requests to it.
func (n *node) ask(ctx context.Context, user *apiclient.Client, address, relayTo string) error {
	if address == "" {
		return errors.New("the node has not advertised an address")
	}
	client, err := user.Pin(address)
	if err != nil {
		return err
	}
	defer client.Close()
	if err := n.readClock(ctx, client, relayTo); err != nil {
		return err
	}
	n.diagnosis, n.diagnosisErr = get(ctx, client, apiclient.GetDiagnosis(relayTo))
	return nil
}

// readSelf sets n.self, unless another node responds.
func (n *node) readSelf(ctx context.Context, client *apiclient.Client, relayTo string) error {
	self, err := get(ctx, client, apiclient.GetSelf(relayTo))
	if err != nil {
		return err
	}
	if self.RaftID != n.RaftID {
		return fmt.Errorf("address is in use by another node: %s (Raft ID %s)", self.ID, self.RaftID)
	}
	n.self = self
	return nil
}

// readClock measures the offset of the node's clock. The node reads its clock at some time during a
// request, so half of the request's duration is the possible error. The fastest of several requests
// has the smallest error.
func (n *node) readClock(ctx context.Context, client *apiclient.Client, relayTo string) error {
	for i := range clockSamples {
		start := time.Now()
		if err := n.readSelf(ctx, client, relayTo); err != nil {
			return err
		}
		if half := time.Since(start) / 2; i == 0 || half < n.clockError {
			n.clockOffset = n.self.Time.Sub(start.Add(half))
			n.clockError = half
		}
	}
	return nil
}

// get sends a request, and repeats it if it is refused.
// If no node responds, it returns the error of the first try, which does not name the node's
// address.
func get[T any](ctx context.Context, client *apiclient.Client, call apiclient.Call[T]) (T, error) {
	response, err := apiclient.Do(ctx, client, call)
	for try := 1; try < maxTries && isRefused(err); try++ {
		response, err = apiclient.Do(ctx, client, call)
	}
	if unreachable, ok := errors.AsType[*apiclient.UnreachableError](err); ok {
		err = unreachable.Tries[0].Err
	}
	return response.Body, err
}

// isRefused reports whether the request was sent to a stopped node.
// A load balancer may choose another node the next time.
func isRefused(err error) bool {
	problem, ok := errors.AsType[*api.Problem](err)
	isBadGateway := ok && problem.Status == http.StatusBadGateway
	return errors.Is(err, syscall.ECONNREFUSED) || isBadGateway
}

func (s *survey) nodesThat(match func(*node) bool) []*node {
	return slices.DeleteFunc(slices.Clone(s.nodes), func(n *node) bool { return !match(n) })
}

// responding returns the nodes that have responded to this machine, directly or through a seed.
func (s *survey) responding() []*node {
	return s.nodesThat(func(n *node) bool { return n.err == nil })
}

func (s *survey) unresponsive() []*node {
	return s.nodesThat(func(n *node) bool { return n.err != nil })
}

// isDiagnosed reports whether the node has measured its disk and its links.
func (n *node) isDiagnosed() bool { return n.err == nil && n.diagnosisErr == nil }

func (s *survey) diagnosed() []*node { return s.nodesThat((*node).isDiagnosed) }

func (s *survey) undiagnosed() []*node {
	return s.nodesThat(func(n *node) bool { return !n.isDiagnosed() })
}

func (s *survey) isSecure() bool {
	return slices.ContainsFunc(s.cluster.Nodes, func(n api.Node) bool { return n.TLS != nil })
}
