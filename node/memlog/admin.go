package memlog

import (
	"bytes"
	"context"
	"fmt"
	"io"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/fault"
)

// Cluster implements [node.Admin].
func (m *Member) Cluster(context.Context) api.Cluster {
	leader, term := m.log.leadership()
	c := api.Cluster{ID: m.ClusterID(), Term: term, Writes: api.Writes{Reason: errNoLeader.Error()}}
	if leader != nil {
		c.Leader, c.Writes = leader.name, api.Writes{Available: true}
	}
	for _, member := range m.log.all() {
		state, _ := member.RaftState()
		applied := member.Machine.Applied()
		c.CommitIndex = max(c.CommitIndex, applied)
		c.Nodes = append(c.Nodes, api.Node{
			ID: member.name, RaftID: member.name, HTTP: member.url, Role: "voter", State: state, Health: api.NodeHealthy,
			AppliedIndex: applied,
		})
	}
	return c
}

// RaftState implements [node.Admin].
func (m *Member) RaftState() (state string, targetIndex uint64) {
	if m.ReadyTerm() > 0 {
		return "leader", 0
	}
	return "follower", 0
}

// Diagnose implements [node.Admin]. There is no disk or network to measure.
func (m *Member) Diagnose(context.Context) api.Diagnosis { return api.Diagnosis{} }

var errFixedCluster = fmt.Errorf("%w: this cluster runs in the memory of a test, and requests can't change it", fault.ErrConflict)

// InitCluster implements [node.Admin]. It always fails.
func (m *Member) InitCluster(context.Context, bool) (api.InitClusterResponse, error) {
	return api.InitClusterResponse{}, errFixedCluster
}

// TransferLeadership implements [node.Admin]. It always fails; use [Log.SetLeader].
func (m *Member) TransferLeadership(context.Context, string) (string, error) {
	return "", errFixedCluster
}

// RemoveNode implements [node.Admin]. It always fails.
func (m *Member) RemoveNode(context.Context, string, bool, string) (api.RemoveNodeResponse, error) {
	return api.RemoveNodeResponse{}, errFixedCluster
}

// saveUpload implements [node.Config.SaveUpload].
func saveUpload(upload io.Reader) (io.ReadSeekCloser, error) {
	b, err := io.ReadAll(upload)
	return savedUpload{bytes.NewReader(b)}, err
}

type savedUpload struct{ *bytes.Reader }

func (savedUpload) Close() error { return nil }
