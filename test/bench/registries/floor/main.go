// Floor is a minimal Raft server that gives the benchmarks a lower bound on the cost of a write. It
// uses net/http, hashicorp/raft and raft-boltdb. It does not parse or forward requests and keeps no
// state. Requests that arrive together are batched into one log entry.
//
// Usage:
//
//	floor DIR OWN_HOST HOST...
package main

import (
	"io"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

const (
	httpPort = ":17300"
	raftPort = ":17301"
)

type write struct {
	body []byte
	done chan error
}

func main() {
	debug.SetGCPercent(800) // The heap is so small that the collector would run all the time.
	host := os.Args[2]
	node := startRaft(os.Args[1], host, os.Args[3:])
	queue := make(chan write, 4096)
	go applyBatches(node, queue)

	http.HandleFunc("GET /", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, node.State().String())
	})
	http.HandleFunc("PUT /", func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err == nil {
			done := make(chan error, 1)
			queue <- write{body, done}
			err = <-done
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_, _ = w.Write(body)
	})
	log.Fatal(http.ListenAndServe(host+httpPort, nil))
}

func applyBatches(node *raft.Raft, queue chan write) {
	for first := range queue {
		batch, entry := []write{first}, first.body
		for len(queue) > 0 {
			w := <-queue
			batch, entry = append(batch, w), append(entry, w.body...)
		}
		err := node.Apply(entry, 0).Error()
		for _, w := range batch {
			w.done <- err
		}
	}
}

// startRaft uses Muster's timeouts and its options of bbolt.
func startRaft(dir, host string, hosts []string) *raft.Raft {
	c := raft.DefaultConfig()
	c.LocalID, c.LogLevel, c.NoLegacyTelemetry, c.SnapshotInterval = raft.ServerID(host), "error", true, time.Hour
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = 500*time.Millisecond, 500*time.Millisecond,
		250*time.Millisecond
	store := must(raftboltdb.New(raftboltdb.Options{
		Path:        filepath.Join(dir, "raft.db"),
		BoltOptions: &bbolt.Options{FreelistType: bbolt.FreelistMapType, NoFreelistSync: true},
	}))
	transport := must(raft.NewTCPTransportWithConfig(host+raftPort, nil,
		&raft.NetworkTransportConfig{MaxPool: 3, MaxRPCsInFlight: 1, Timeout: 10 * time.Second}))
	var voters raft.Configuration
	for _, h := range hosts {
		voters.Servers = append(voters.Servers,
			raft.Server{ID: raft.ServerID(h), Address: raft.ServerAddress(h + raftPort)})
	}
	snapshots := raft.NewDiscardSnapshotStore()
	if err := raft.BootstrapCluster(c, store, store, snapshots, transport, voters); err != nil {
		log.Fatal(err)
	}
	return must(raft.NewRaft(c, noState{}, must(raft.NewLogCache(64, store)), store, snapshots, transport))
}

type noState struct{ raft.FSM }

func (noState) Apply(*raft.Log) any { return nil }

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}
