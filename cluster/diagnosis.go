package cluster

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

const (
	diagnosisTimeout = 3 * time.Second

	// A measurement of the disk ends after syncSamples writes, or after the write that exceeds maxSyncTime.
	syncSamples = 5
	maxSyncTime = 500 * time.Millisecond

	// syncsPerWrite is how often bbolt syncs in a transaction: after the data, and after the page that commits it.
	syncsPerWrite = 2

	// udpInterval is how often a node pings the gossip ports of the members.
	udpInterval = 10 * time.Second
)

// Diagnose measures the disk of this node, and opens new connections to all other members.
// It takes up to 3 s and needs no leader.
func (m *Member) Diagnose(ctx context.Context) api.Diagnosis {
	ctx, cancel := context.WithTimeoutCause(ctx, diagnosisTimeout, fmt.Errorf("no result within %s", diagnosisTimeout))
	defer cancel()
	disk, others := m.Status().Disk, m.otherMembers()
	d := api.Diagnosis{DiskFree: disk.Free, DiskReserve: disk.Reserve, DiskFull: disk.Low, Links: make([]api.Link, len(others))}
	var probes sync.WaitGroup
	for i, e := range others {
		link := &d.Links[i]
		link.RaftID, link.ID = e.RaftID, e.CurrentName()
		hint, _ := m.Gossip.Node(e.RaftID)
		address := cmp.Or(e.Status.GossipAddr, hint.GossipAddr)
		probes.Go(func() { link.PeerError = peer.DescribeError(m.Connect(ctx, e.Member)) })
		probes.Go(func() { link.GossipTCPError = peer.DescribeError(m.Gossip.Probe("tcp", e.RaftID, address)) })
		probes.Go(func() { link.GossipUDPError = peer.DescribeError(m.Gossip.Probe("udp", e.RaftID, address)) })
	}
	median, err := m.medianSyncTime(ctx)
	if path := filepath.Join(m.config.DataDir, "probe.tmp"); err == nil { // The log is open already, but a snapshot needs a new file.
		err = cmp.Or(os.WriteFile(path, nil, 0o600), os.RemoveAll(path))
	}
	d.DiskSync, d.DiskError = registry.Duration(median), peer.DescribeError(err)
	probes.Wait()
	return d
}

func (m *Member) medianSyncTime(ctx context.Context) (time.Duration, error) {
	var durations []time.Duration
	for start := time.Now(); len(durations) < syncSamples && (durations == nil || time.Since(start) < maxSyncTime); {
		took, err := m.MeasureDisk(ctx)
		if err != nil {
			return 0, err
		}
		durations = append(durations, took/syncsPerWrite)
	}
	slices.Sort(durations)
	return durations[(len(durations)-1)/2], nil
}

// logBlockedUDP logs which members respond at their peer port but not over UDP, whenever that changes.
// It returns when ctx ends.
func (m *Member) logBlockedUDP(ctx context.Context) {
	for logged := ""; concurrent.Sleep(ctx, udpInterval); {
		var blocked []string
		for _, e := range sortedByName(m.otherMembers()) {
			if e.Responds() && m.Gossip.Probe("udp", e.RaftID, e.Status.GossipAddr) != nil && m.Ask(ctx, e.RaftID).Responds() {
				blocked = append(blocked, fmt.Sprintf("%s (%s)", e.CurrentName(), e.Status.GossipAddr))
			}
		}
		nodes := strings.Join(blocked, ", ")
		switch {
		case nodes == logged || ctx.Err() != nil:
		case nodes == "":
			m.config.Log.Info("gossip reaches all running nodes over UDP again")
		default:
			m.config.Log.Warn("some nodes respond over TCP, but not over UDP: a firewall may block UDP on the gossip port, "+
				"or their gossip keys differ", "nodes", nodes)
		}
		logged = nodes
	}
}
