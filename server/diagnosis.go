package server

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/registry"
)

const (
	// A measurement ends after syncSamples syncs, or after the sync that exceeds syncBudget.
	syncSamples = 5
	syncBudget  = 500 * time.Millisecond

	// syncTimeout is how long a request waits for a measurement.
	syncTimeout = 3 * time.Second
)

// Diagnose measures the disk of this node and contacts the ports of all other nodes. It takes up to 3 s and needs no leader.
func (a admin) Diagnose(ctx context.Context) api.Diagnosis {
	usage := a.disk.Latest()
	d := api.Diagnosis{DiskFree: usage.Free, DiskReserve: usage.Reserve, DiskFull: usage.Low, Links: []api.Link{}}
	var measuring sync.WaitGroup
	measuring.Go(func() {
		duration, err := a.syncProbe.measure(ctx)
		d.DiskSync, d.DiskError = registry.Duration(duration), errorText(err)
	})
	for _, link := range a.member.ProbeLinks(ctx) {
		d.Links = append(d.Links, api.Link{
			ID: link.Name, RaftID: link.RaftID, PeerError: errorText(link.Peer),
			GossipTCPError: errorText(link.GossipTCP), GossipUDPError: errorText(link.GossipUDP),
		})
	}
	measuring.Wait()
	return d
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// syncProbe measures how long the disk takes to sync a write. A sync can't be cancelled. So a single goroutine measures
// for all requests, and a stalled disk blocks only this goroutine.
type syncProbe chan chan<- syncResult

type syncResult struct {
	duration time.Duration
	err      error
}

// run measures the disk of dir on request until ctx ends. Requests that arrive during a measurement share its result.
func (p syncProbe) run(ctx context.Context, dir string) {
	for {
		select {
		case answer := <-p:
			duration, err := medianSyncTime(dir)
			for answer != nil {
				answer <- syncResult{duration, err}
				select {
				case answer = <-p:
				default:
					answer = nil
				}
			}
		case <-ctx.Done():
			return
		}
	}
}

func (p syncProbe) measure(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	answer := make(chan syncResult, 1)
	select {
	case p <- answer:
	case <-ctx.Done():
	}
	select {
	case result := <-answer:
		return result.duration, result.err
	case <-ctx.Done():
		return 0, fmt.Errorf("a write did not finish within %s", syncTimeout)
	}
}

func medianSyncTime(dir string) (median time.Duration, err error) {
	file, err := os.OpenFile(filepath.Join(dir, "sync-probe.tmp"), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, file.Close(), os.Remove(file.Name())) }()
	page := make([]byte, 4096)
	var durations []time.Duration
	for total := time.Duration(0); len(durations) < syncSamples && total < syncBudget; {
		start := time.Now()
		if _, err := file.WriteAt(page, 0); err != nil {
			return 0, err
		}
		if err := file.Sync(); err != nil {
			return 0, err
		}
		duration := time.Since(start)
		durations = append(durations, duration)
		total += duration
	}
	slices.Sort(durations)
	return durations[(len(durations)-1)/2], nil
}
