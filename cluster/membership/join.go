package membership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/internal/fault"
	"github.com/musterhq/muster/registry"
)

// callJoin asks the leader to add this node to the cluster. The request is a [Server], and the response the id of the cluster.
const callJoin = "join"

// maxMembers limits the servers in the configuration of Raft, and the nodes in gossip.
const maxMembers = 64

// joinVia asks the members of a cluster to add this node. Only the leader does.
func (cs *clusterSearch) joinVia(ctx context.Context, members []gossipNode) error {
	for _, n := range members[1:] {
		if n.ClusterID != members[0].ClusterID {
			return fmt.Errorf("--join names nodes of two clusters, %s (%q) and %s (%q): it must name nodes of one cluster only; "+
				"after 'muster recover', stop the nodes that have the data of the old cluster",
				members[0].ClusterID, members[0].Name, n.ClusterID, n.Name)
		}
	}
	var errs []error
	for _, n := range members {
		var clusterID string
		ctx, cancel := context.WithTimeout(ctx, joinTimeout)
		err := cs.directory.callJSON(ctx, n.RaftID, callJoin, cs.directory.self, &clusterID)
		cancel()
		if err == nil {
			return cs.bootstrapper.setCluster(clusterID)
		}
		if !errors.Is(err, fault.ErrNotLeader) && (len(errs) == 0 || errs[0].Error() != err.Error()) {
			errs = append(errs, err)
		}
	}
	if len(errs) == 0 {
		return waitingError{fmt.Errorf("cluster %s has no leader that could add this node: start more of its voters, or, if most of "+
			"them have lost their data, run 'muster recover' on one that has it, such as %q", members[0].ClusterID, members[0].Name)}
	}
	return errors.Join(errs...)
}

// handleJoin adds a node to the cluster as a nonvoter. Autopilot promotes it when it has the log.
func (m *membership) handleJoin(ctx context.Context, node Server) ([]byte, error) {
	if err := m.lockServers(ctx); err != nil {
		return nil, err
	}
	defer m.unlockServers()
	// Followers handle this call too, because the gossip of the new node has no room for all members and may lack the leader.
	if _, listed := serverIn(m.raft.servers(), raft.ServerID(node.RaftID)); !listed && len(m.raft.servers()) >= maxMembers {
		m.refusals.Add(1)
		return nil, refusef("the cluster has reached the limit of %d members: remove one with 'muster cluster remove'", maxMembers)
	}
	if !m.raft.isLeader() || m.identity.joinedCluster() == "" {
		return nil, fault.ErrNotLeader
	}
	if err := m.checkJoin(node); err != nil {
		return nil, fmt.Errorf("the cluster refuses this node: %w", err)
	}
	m.contactTracker.seen(raft.ServerID(node.RaftID))
	err := m.raft.await(ctx, m.raft.AddNonvoter(raft.ServerID(node.RaftID), node.address(), 0, enqueueTimeout))
	if err != nil {
		return nil, appendError(err)
	}
	m.log.Info("a node has joined", "node", node.Name, "raft_id", node.RaftID, "peer", node.PeerAddr)
	return json.Marshal(m.identity.joinedCluster())
}

// checkJoin returns why a node can't join, or nil.
func (m *membership) checkJoin(node Server) error {
	if err := validateName(node.Name); err != nil {
		return err
	}
	// The configuration and the events of the cluster store these strings.
	if len(node.Name)+len(node.RaftID) > registry.MaxNameBytes || len(node.PeerAddr) > maxMeta || parseServer(node.String()) != node {
		return errors.New("its name, Raft id or address is too long, or contains a separator")
	}
	if other, taken := m.nameHolder(node.Name, node.RaftID); taken {
		return fmt.Errorf("a live node (%s) has the name %q: start this node with another --node-id; "+
			"if it replaces that node, it can join when that node has been unreachable for %s",
			other.ID, node.Name, replaceAfter)
	}
	if used := m.contactTracker.supportedCommands(); node.CommandVersion < used {
		return fmt.Errorf("it supports commands up to version %d, and the cluster uses version %d: start a newer muster",
			node.CommandVersion, used)
	}
	return nil
}
