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
	// A measurement ends after syncSamples syncs, or after the sync that exceeds maxSyncTime.
	syncSamples = 5
	maxSyncTime = 500 * time.Millisecond

	// syncTimeout is how long a request waits for a measurement.
	syncTimeout = 3 * time.Second
)

// Diagnose measures the disk of this node and contacts the ports of all other nodes. It takes up to 3 s and needs no leader.
func (a admin) Diagnose(ctx context.Context) api.Diagnosis {
	usage := a.server.disk.Latest()
	d := api.Diagnosis{DiskFree: usage.Free, DiskReserve: usage.Reserve, DiskFull: usage.Low}
	var probing sync.WaitGroup
	probing.Go(func() { d.Links = a.ProbeLinks(ctx) })
	duration, err := a.server.measureSync(ctx)
	d.DiskSync = registry.Duration(duration)
	if err != nil {
		d.DiskError = err.Error()
	}
	probing.Wait()
	return d
}

// measureSync returns how long the disk takes to sync a write. A sync can't be cancelled. So concurrent requests share a
// measurement, and a stalled disk blocks only one goroutine.
func (s *Server) measureSync(ctx context.Context) (time.Duration, error) {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	select {
	case result := <-s.syncProbe.DoChan("", func() (any, error) { return s.medianSyncTime() }):
		duration, _ := result.Val.(time.Duration)
		return duration, result.Err
	case <-ctx.Done():
		return 0, fmt.Errorf("a write did not finish within %s", syncTimeout)
	}
}

func (s *Server) medianSyncTime() (median time.Duration, err error) {
	file, err := os.OpenFile(filepath.Join(s.config.DataDir, "sync-probe.tmp"), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, file.Close(), os.Remove(file.Name())) }()
	page := make([]byte, 4096)
	var durations []time.Duration
	for total := time.Duration(0); len(durations) < syncSamples && total < maxSyncTime; {
		start := time.Now()
		if _, err := file.WriteAt(page, 0); err != nil {
			return 0, err
		}
		if err := s.stalls.Watch(file.Name(), file.Sync); err != nil {
			return 0, err
		}
		duration := time.Since(start)
		durations = append(durations, duration)
		total += duration
	}
	slices.Sort(durations)
	return durations[(len(durations)-1)/2], nil
}
