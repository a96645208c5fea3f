package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// The pause before the addresses in Config.Join are contacted again: short while this node is alone, long to find nodes
	// again that gossip has lost in a long partition. Memberlist does not do this.
	shortJoinPause = 250 * time.Millisecond
	longJoinPause  = 10 * time.Second

	// joinWarningDelay is how long a node may be alone or without a cluster before it logs a warning.
	joinWarningDelay = 5 * time.Second

	// reasonWarningDelay is how long a node must wait for the same reason before it logs the reason.
	reasonWarningDelay = 3 * time.Second

	// firstJoinWait is how long a new node waits for the answers of all join addresses before it decides which cluster to join.
	firstJoinWait = time.Second

	joinInterval = 100 * time.Millisecond // between two tries to find a cluster
	joinTimeout  = 5 * time.Second        // for the answer of another node
)

// retryJoin contacts the join addresses until gossip knows the nodes there, until ctx ends.
func (m *Member) retryJoin(ctx context.Context) {
	nextWarning := time.Now().Add(joinWarningDelay)
	unresolved := map[string]bool{}
	for {
		failures := m.joinGossip(ctx)
		if ctx.Err() != nil {
			return
		}
		m.joinTried.Store(true)
		m.joinFailures.Store(&failures)
		m.warnUnresolved(failures, unresolved)
		pause := longJoinPause
		if len(m.config.Join) > 0 && len(m.gossip.aliveNodes()) < 2 {
			pause = shortJoinPause
			if time.Now().After(nextWarning) {
				m.config.Log.Warn("no node answers at the addresses to join: check that they are the gossip addresses of other nodes, "+
					"that those nodes run, and that TCP and UDP are not blocked; still trying",
					"join", m.config.Join, "errors", describeFailures(failures))
				nextWarning = time.Now().Add(6 * joinWarningDelay)
			}
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

// joinFailure is why no node was found at an address in Config.Join.
type joinFailure struct {
	address string
	err     error
}

func describeFailures(failures []joinFailure) string {
	texts := make([]string, len(failures))
	for i, f := range failures {
		texts[i] = f.err.Error()
	}
	return strings.Join(texts, "; ")
}

// warnUnresolved logs names that can't be resolved, once until they can be resolved. Names that were logged are in the map.
func (m *Member) warnUnresolved(failures []joinFailure, logged map[string]bool) {
	unresolved := map[string]bool{}
	for _, f := range failures {
		if _, ok := errors.AsType[*net.DNSError](f.err); !ok {
			continue
		}
		unresolved[f.address] = true
		if !logged[f.address] {
			m.config.Log.Warn("a name in --join can't be resolved: correct it, or the name service of this machine; still trying",
				"address", f.address, "error", f.err)
		}
	}
	clear(logged)
	maps.Copy(logged, unresolved)
}

// joinGossip contacts all join addresses at which gossip knows no node, at the same time. It returns the failures in the order
// of the addresses.
func (m *Member) joinGossip(ctx context.Context) []joinFailure {
	known := map[string]bool{}
	for _, n := range m.gossip.aliveNodes() {
		known[n.GossipAddr] = true
	}
	failures := make([][]joinFailure, len(m.config.Join))
	var calls sync.WaitGroup
	for i, address := range m.config.Join {
		calls.Go(func() {
			endpoints, err := resolveAll(ctx, address)
			if err != nil {
				failures[i] = append(failures[i], joinFailure{address, err})
			}
			for _, endpoint := range endpoints {
				if known[endpoint] || ctx.Err() != nil {
					continue
				}
				if err := m.gossip.join(endpoint); err != nil {
					m.config.Log.Debug("a node to join did not answer", "address", endpoint, "error", err)
					failures[i] = append(failures[i], joinFailure{address, err})
				}
			}
		})
	}
	calls.Wait()
	return slices.Concat(failures...)
}

// resolveAll returns the addresses of all nodes behind a name.
func resolveAll(ctx context.Context, address string) ([]string, error) {
	host, port, err := splitAddress(address)
	if err != nil {
		return nil, err
	}
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, fmt.Errorf("resolve %q: %w", address, err)
	}
	endpoints := make([]string, len(ips))
	for i, ip := range ips {
		endpoints[i] = netip.AddrPortFrom(ip.Unmap(), uint16(port)).String()
	}
	return endpoints, nil
}

// awaitFirstJoin waits until all join addresses were contacted once, up to firstJoinWait. A new node must not take the first
// cluster that it finds for the only one.
func (m *Member) awaitFirstJoin(ctx context.Context) {
	for start := time.Now(); len(m.config.Join) > 0 && !m.joinTried.Load() && time.Since(start) < firstJoinWait; {
		select {
		case <-time.After(firstJoinWait / 100):
		case <-ctx.Done():
			return
		}
	}
}

// waitingError is why a node has no cluster yet although nothing is wrong, for example because other nodes have not started.
type waitingError struct{ error }

// reasonFilter selects the reasons for having no cluster that are worth a warning.
type reasonFilter struct {
	start, changed  time.Time
	current, logged string
}

// shouldLog returns true once for a reason. A [waitingError] must last, because a node has several while a cluster forms.
func (f *reasonFilter) shouldLog(reason error, now time.Time) bool {
	if reason.Error() != f.current {
		f.current, f.changed = reason.Error(), now
	}
	_, waiting := errors.AsType[waitingError](reason)
	lasts := now.Sub(f.start) >= joinWarningDelay && now.Sub(f.changed) >= reasonWarningDelay
	if f.current == f.logged || waiting && !lasts {
		return false
	}
	f.logged = f.current
	return true
}

// warnLoopback warns if a member of a cluster on several machines was started again without its addresses.
func (m *Member) warnLoopback() {
	own, _ := netip.ParseAddrPort(m.PeerAddr())
	for _, s := range m.servers() {
		other, err := netip.ParseAddrPort(serverOf(s).PeerAddr)
		if err == nil && own.Addr().IsLoopback() && !other.Addr().IsLoopback() && string(s.ID) != m.RaftID() {
			m.config.Log.Warn("this node has a loopback address, which the nodes on other machines can't reach: "+
				"set --peer-addr, --gossip-addr and --join", "peer", own, "other_node", m.labelOf(string(s.ID)))
			return
		}
	}
}

// findCluster joins a cluster, or forms a new one with other nodes. It returns when the node is a member.
func (m *Member) findCluster(ctx context.Context) {
	m.awaitFirstJoin(ctx)
	tick := time.NewTicker(joinInterval)
	defer tick.Stop()
	reasons := reasonFilter{start: time.Now()}
	for m.ClusterID() == "" {
		m.findMu.Lock()
		err := m.tryFindCluster(ctx)
		m.findMu.Unlock()
		if err != nil {
			m.notFound.Store(&err)
		}
		if err != nil && ctx.Err() == nil && reasons.shouldLog(err, time.Now()) {
			m.config.Log.Warn("this node has no cluster yet and keeps trying", "reason", err)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// heardNode is a member of a cluster that has contacted this node while it had none.
type heardNode struct {
	host string
	at   time.Time
}

// recentlyHeard is how long after its last contact a node is taken for running.
const recentlyHeard = 10 * time.Second

// hear stores that a node at an address has named its cluster, if this node has none. From then on it joins and forms none.
func (m *Member) hear(clusterID, from string) {
	if clusterID == "" || m.ClusterID() != "" {
		return
	}
	host, _, _ := net.SplitHostPort(from)
	if last := m.lastHeard.Load(); last != nil && time.Since(last.at) < recentlyHeard {
		host = last.host // so that the reason in the log does not alternate between two nodes
	}
	m.lastHeard.Store(&heardNode{host, time.Now()})
	if m.identity.hear(clusterID) {
		m.config.Log.Info("this node has heard of a cluster: it will join that one and form no other", "cluster", clusterID, "from", from)
	}
}

// clusterNotFound says why this node waits for a cluster that it has heard of.
func (m *Member) clusterNotFound(heard []string) error {
	clusterID := strings.Join(heard, " or ")
	if last := m.lastHeard.Load(); last != nil && time.Since(last.at) < recentlyHeard {
		return fmt.Errorf("a node of cluster %s runs on %s, and gossip has not found it yet: if this persists, start this node with "+
			"--join and the gossip address of that node", clusterID, last.host)
	}
	return fmt.Errorf("no node of cluster %s has been found, and this node forms no other beside it: start the nodes of that cluster, "+
		"or, if all of them have lost their data, run 'muster cluster init --force'", clusterID)
}

// waitsFor returns why this node has no servers yet, and what can be done about it.
func (m *Member) waitsFor() string {
	if id := m.ClusterID(); id != "" {
		return fmt.Sprintf("this node has joined cluster %s, and waits for its leader: if this persists, the leader can't "+
			"connect to %s; check the firewall, and --peer-addr or --advertise-peer", id, m.PeerAddr())
	}
	reason := "this node has no cluster yet: "
	if err := m.notFound.Load(); err != nil {
		reason += (*err).Error()
	} else {
		reason += "it has just started"
	}
	failures := m.joinFailures.Load()
	switch {
	case failures == nil || len(m.config.Join) == 0:
	case len(*failures) > 0:
		reason += "; --join: " + describeFailures(*failures)
	case len(m.gossip.aliveNodes()) < 2:
		reason += "; --join names only this node"
	}
	return reason
}

func (m *Member) tryFindCluster(ctx context.Context) error {
	identity := m.identity.get()
	vote := identity.Vote
	if identity.ClusterID != "" {
		return nil // An operator has formed a cluster.
	}
	if vote != nil && len(m.servers()) > 0 { // The cluster has formed.
		return m.setCluster(vote.ClusterID)
	}
	nodes := m.gossip.aliveNodes()
	members := slices.DeleteFunc(slices.Clone(nodes), func(n gossipNode) bool {
		return n.ClusterID == "" || m.config.Rejoin.ClusterID != "" && n.ClusterID != m.config.Rejoin.ClusterID
	})
	switch {
	case vote != nil && vote.Servers[0].RaftID == m.RaftID():
		return m.bootstrap(ctx, *vote) // It was interrupted.
	case vote != nil:
		first := vote.Servers[0]
		return waitingError{fmt.Errorf("this node has voted to form cluster %s, and waits for node %q at %s to form it: "+
			"start that node again, or, if it is lost, empty the data directories of all nodes that have voted",
			vote.ClusterID, first.Name, first.PeerAddr)}
	case len(members) > 0:
		return m.joinVia(ctx, members)
	case len(identity.Heard) > 0 && m.config.Rejoin.ClusterID == "":
		return waitingError{m.clusterNotFound(identity.Heard)}
	case m.config.BootstrapExpect > 0:
		return m.tryBootstrap(ctx, nodes)
	case m.config.Rejoin.ClusterID != "":
		return waitingError{fmt.Errorf("no node of cluster %s has been found, and this node was its member and joins no other: "+
			"start the other nodes, or, if that cluster is lost, empty the data directory of this node", m.config.Rejoin.ClusterID)}
	default:
		return waitingError{errors.New("no node of a cluster has been found, and this node has no --bootstrap-expect: start the nodes " +
			"that --join names, or form a new cluster of all waiting nodes with 'muster cluster init'")}
	}
}

// setCluster stores that this node is a member of a cluster, and tells the other nodes.
func (m *Member) setCluster(clusterID string) error {
	if err := m.identity.join(clusterID); err != nil {
		return err
	}
	m.config.Log.Info("this node is a member of the cluster", "cluster", clusterID)
	m.gossip.updateMeta(func(local *nodeMeta) { local.ClusterID = clusterID })
	return nil
}

// callJoin asks the leader to add this node to the cluster. The request is a [Server].
const callJoin = "join"

type joinAnswer struct {
	ClusterID string `json:"cluster_id"`
	Refusal   string `json:"refusal,omitempty"`
}

// joinVia asks the members of a cluster to add this node. Only the leader does.
func (m *Member) joinVia(ctx context.Context, members []gossipNode) error {
	for _, n := range members[1:] {
		if n.ClusterID != members[0].ClusterID {
			return fmt.Errorf("gossip finds nodes of two clusters, %s (%q) and %s (%q): --join must name nodes of one cluster only; "+
				"after 'muster recover', stop the nodes that have the data of the old cluster",
				members[0].ClusterID, members[0].Name, n.ClusterID, n.Name)
		}
	}
	request, err := json.Marshal(m.self())
	if err != nil {
		return err
	}
	var errs []error
	for _, n := range members {
		answer, err := m.requestJoin(ctx, n, request)
		if err == nil {
			return m.setCluster(answer.ClusterID)
		}
		if !errors.Is(err, ErrNotLeader) {
			errs = append(errs, err)
		}
	}
	if len(errs) == 0 {
		return waitingError{fmt.Errorf("cluster %s has no leader that could add this node: start more of its voters, or, if most of "+
			"them have lost their data, run 'muster recover' on one that has it, such as %q", members[0].ClusterID, members[0].Name)}
	}
	return errors.Join(errs...)
}

func (m *Member) requestJoin(ctx context.Context, n gossipNode, request []byte) (answer joinAnswer, err error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	b, err := m.peers.call(ctx, Server{RaftID: n.RaftID, Name: n.Name, PeerAddr: n.PeerAddr}.String(), callJoin, request)
	if err != nil {
		return answer, err
	}
	if err := json.Unmarshal(b, &answer); err != nil {
		return answer, fmt.Errorf("the answer of node %q can't be read: %w", n.Name, err)
	}
	if answer.Refusal != "" {
		return answer, fmt.Errorf("the cluster refuses this node: %s", answer.Refusal)
	}
	return answer, nil
}

// handleJoin adds a node to the cluster as a nonvoter. Autopilot promotes it when it has the log.
func (m *Member) handleJoin(ctx context.Context, b []byte) ([]byte, error) {
	var node Server
	if err := json.Unmarshal(b, &node); err != nil {
		return nil, err
	}
	if err := m.lockServers(ctx); err != nil {
		return nil, err
	}
	defer m.unlockServers()
	if !m.IsLeader() || m.ClusterID() == "" {
		return nil, ErrNotLeader
	}
	if refusal := m.joinRefusal(node); refusal != "" {
		return json.Marshal(joinAnswer{Refusal: refusal})
	}
	m.contact.seen(raft.ServerID(node.RaftID))
	err := m.await(ctx, m.raft.AddNonvoter(raft.ServerID(node.RaftID), node.address(), 0, enqueueTimeout))
	if err != nil {
		return nil, appendError(err)
	}
	m.config.Log.Info("a node has joined", "node", node.Name, "raft_id", node.RaftID, "peer", node.PeerAddr)
	return json.Marshal(joinAnswer{ClusterID: m.ClusterID()})
}

// joinRefusal returns why a node can't join, or "".
func (m *Member) joinRefusal(node Server) string {
	if err := validateName(node.Name); err != nil {
		return err.Error()
	}
	if other, taken := m.nameHolder(node.Name, node.RaftID); taken {
		return fmt.Sprintf("a live node (%s) has the name %q: start this node with another --node-id; "+
			"if it replaces that node, it can join when that node has been unreachable for %s",
			other.ID, node.Name, m.config.timing.replaceAfter)
	}
	if used := m.SupportedCommands(); node.CommandVersion < used {
		return fmt.Sprintf("it supports commands up to version %d, and the cluster uses version %d: start a newer muster",
			node.CommandVersion, used)
	}
	return ""
}
