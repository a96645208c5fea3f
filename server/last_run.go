package server

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"time"

	"github.com/musterhq/muster/cluster"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/store/datadir"
)

const (
	// runName is the file in the data directory that describes the current or the last run of the node.
	runName = "run.json"

	// runInterval is how often a running node renews the modification time of the file. After a crash, that time tells when the
	// node was last running.
	runInterval = 10 * time.Second
)

// runRecord is the content of the file.
type runRecord struct {
	StartedAt time.Time `json:"started_at"`
	Version   string    `json:"version"`
	StoppedAt time.Time `json:"stopped_at,omitzero"` // of an orderly stop
}

// newRun describes this process and the last run of the node. A missing or corrupted record is no reason not to start.
func newRun(dir, version string) cluster.Run {
	run := cluster.Run{StartedAt: time.Now().UTC(), Version: version}
	path := filepath.Join(dir, runName)
	b, err := os.ReadFile(path)
	if err != nil {
		return run
	}
	info, err := os.Stat(path)
	if err != nil {
		return run
	}
	run.PreviousSeen = info.ModTime().UTC()
	var last runRecord
	if json.Unmarshal(b, &last) == nil {
		run.PreviousVersion = last.Version
	}
	if !last.StoppedAt.IsZero() {
		run.PreviousStopped, run.PreviousSeen = true, last.StoppedAt
	}
	return run
}

// recordRun keeps the record of this run up to date. When ctx ends, it records an orderly stop.
func (s *Server) recordRun(ctx context.Context) {
	path := filepath.Join(s.config.DataDir, runName)
	record := runRecord{StartedAt: s.run.StartedAt, Version: s.run.Version}
	s.writeRun(path, record)
	for concurrent.Sleep(ctx, runInterval) {
		if err := os.Chtimes(path, time.Time{}, time.Now()); err != nil {
			s.config.Logger.Debug("can't record that the node is running", "error", err)
		}
	}
	record.StoppedAt = time.Now().UTC()
	s.writeRun(path, record)
}

func (s *Server) writeRun(path string, r runRecord) {
	b, err := json.Marshal(r)
	if err == nil {
		err = s.stalls.Watch(path, func() error { return datadir.WriteFile(path, append(b, '\n')) })
	}
	if err != nil {
		s.config.Logger.Warn("can't record the start or the stop of this node for its next start", "error", err)
	}
}
