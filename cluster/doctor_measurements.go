package cluster

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cluster/peer"
	"github.com/musterhq/muster/registry"
)

const (
	diagnosisTimeout = 3 * time.Second

	// A measurement of the disk ends after syncSamples writes, or after the write that exceeds
	// maxSyncTime.
	syncSamples = 5
	maxSyncTime = 500 * time.Millisecond

	// syncsPerWrite is how often bbolt syncs in a transaction: after the data, and after the page
	// that commits it.
	syncsPerWrite = 2

	// probeFile is created in the data directory and removed again, to test whether the node can
	// create files.
	probeFile = "probe.tmp"
)

// Diagnose measures the disk of this node, and opens new connections to all other members.
// It takes up to 3 s and needs no leader.
func (m *Member) Diagnose(ctx context.Context) api.Diagnosis {
	timedOut := fmt.Errorf("timed out after %s", diagnosisTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, diagnosisTimeout, timedOut)
	defer cancel()

	disk := m.Status().Disk
	others := m.otherMembers()
	d := api.Diagnosis{
		DiskFree:    disk.Free,
		DiskReserve: disk.Reserve,
		DiskFull:    disk.Low,
		Links:       make([]api.Link, len(others)),
	}

	var probes sync.WaitGroup
	for i, e := range others {
		link := &d.Links[i]
		link.RaftID = e.RaftID
		link.ID = e.CurrentName()
		hint, _ := m.Gossip.Node(e.RaftID)
		address := cmp.Or(e.Status.GossipAddr, hint.GossipAddr)
		probes.Go(func() {
			err := m.Connect(ctx, e.Member)
			link.PeerError = peer.DescribeError(err)
			link.TLSFailed = auth.IsTLSError(err)
		})
		probes.Go(func() { link.GossipTCPError = peer.DescribeError(m.Gossip.Probe("tcp", e.RaftID, address)) })
		probes.Go(func() { link.GossipUDPError = peer.DescribeError(m.Gossip.Probe("udp", e.RaftID, address)) })
	}

	median, err := m.medianSyncTime(ctx)
	if err == nil {
		err = m.checkNewFile()
	}
	d.DiskSync = registry.Duration(median)
	d.DiskError = peer.DescribeError(err)

	probes.Wait()
	for i, link := range d.Links {
		responds := link.PeerError == "" || link.GossipUDPError == ""
		d.Links[i].Alive = responds || m.HasJustCalled(link.RaftID)
	}
	return d
}

// checkNewFile returns an error if this node can't create a file in its data directory. A write to
// the log does not show that, because the log is open already. But a snapshot needs a new file.
func (m *Member) checkNewFile() error {
	path := filepath.Join(m.config.DataDir, probeFile)
	writeErr := os.WriteFile(path, nil, 0o600)
	removeErr := os.RemoveAll(path) // A failed write can leave a file too.
	if writeErr != nil {
		return writeErr
	}
	return removeErr
}

func (m *Member) medianSyncTime(ctx context.Context) (time.Duration, error) {
	var durations []time.Duration
	start := time.Now()
	for range syncSamples {
		took, err := m.MeasureDisk(ctx)
		if err != nil {
			return 0, err
		}
		durations = append(durations, took/syncsPerWrite)
		if time.Since(start) >= maxSyncTime {
			break
		}
	}
	slices.Sort(durations)
	return durations[(len(durations)-1)/2], nil
}
