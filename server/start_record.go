package server

import (
	"context"
	"time"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/store/history"
)

const (
	// readyPollInterval is how often a node that has not recorded its start checks whether it is ready.
	readyPollInterval = 250 * time.Millisecond

	// recordStartRetry is the pause after a refusal, which can last long if a disk is full.
	recordStartRetry = 5 * time.Second
)

// recordStart adds the start of this node to the history as soon as the node is ready. The record
// explains a gap in the history, and the expiries that can follow an outage of the cluster.
func (s *Server) recordStart(ctx context.Context) {
	command := fsm.RecordNodeStart{Start: history.NodeStart{
		Node:       s.config.ID,
		Version:    s.config.Version,
		At:         time.Now().UnixNano(),
		AfterCrash: s.dataDir.WasAbandoned(),
	}}
	for concurrent.Sleep(ctx, readyPollInterval) {
		if s.Ready() != nil {
			continue
		}
		if _, err := (RaftLog{Member: s.member}).Propose(ctx, command); err == nil {
			s.dataDir.ClearAbandoned()
			return
		}
		concurrent.Sleep(ctx, recordStartRetry)
	}
}
