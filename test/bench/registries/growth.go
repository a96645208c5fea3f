package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/dustin/go-humanize"
	"go.etcd.io/bbolt"

	"github.com/musterhq/muster/store/codec"
)

// snapshotFlag has the default threshold. Setting it makes a node check it every second instead of every two minutes.
const snapshotFlag = "--snapshot-threshold=8192"

// growth has the results for one size of the registry.
type growth struct {
	suffix                               string // see [column]
	instances                            int
	heartbeat, discovery, firstDiscovery result
	write, writeDuringSnapshots          result
	memoryFilled, memoryUsed             float64 // in MiB
	fill                                 time.Duration
	afterKill, afterStop                 restart
	snapshots, checkpoints, elections    int
	earlyCheckpoints                     int // before the first snapshot
	failures
}

// measureGrowth fills an empty cluster of Muster. Heartbeats run for d. Discoveries run twice as long, so that their
// time includes garbage collections of a large heap.
func measureGrowth(ctx context.Context, c *cluster, instances int, d time.Duration) (g growth, err error) {
	g.instances = instances
	firstTerm, err := term(ctx, c)
	if err != nil {
		return g, err
	}
	l, err := newLoad(c, 16, c.hosts...)
	if err != nil {
		return g, err
	}
	defer l.close()

	log.Printf("%d instances: filling", instances)
	if err := g.fillWithBatches(ctx, c); err != nil {
		return g, err
	}
	if err := awaitCheckpoint(ctx, c); err != nil {
		return g, err
	}
	if g.memoryFilled, err = c.memory(); err != nil {
		return g, err
	}

	log.Printf("%d instances: heartbeats and discoveries", instances)
	g.heartbeat = l.runFor(ctx, func(ctx context.Context, node connection, _ int) error {
		_, _, err := node.(musterConnection).call(ctx, http.MethodPost,
			musterPath(instance{number: rand.IntN(instances)})+"/heartbeat", "")
		return err
	}, d)
	const services = 100
	discover := func(ctx context.Context, node connection, n int) error {
		return checkDiscovery(ctx, node, instance{number: n * serviceSize % instances}.service(), local, serviceSize)
	}
	l.started.Store(0)
	g.firstDiscovery = l.run(ctx, discover, func(n int) bool { return n >= min(services, instances/serviceSize) })
	g.discovery = l.runFor(ctx, func(ctx context.Context, node connection, _ int) error {
		return discover(ctx, node, rand.IntN(services))
	}, 2*d)

	log.Printf("%d instances: writes", instances)
	g.measureWrites(ctx, l)
	for _, r := range []result{g.heartbeat, g.discovery, g.firstDiscovery, g.write, g.writeDuringSnapshots} {
		g.add(r.failures)
	}
	if g.memoryUsed, err = c.memory(); err != nil {
		return g, err
	}
	lastTerm, err := term(ctx, c)
	if err != nil {
		return g, err
	}
	g.elections = lastTerm - firstTerm

	log.Printf("%d instances: restart", instances)
	if g.afterKill, err = restartFollower(ctx, c, syscall.SIGKILL); err != nil {
		return g, err
	}
	g.afterStop, err = restartFollower(ctx, c, syscall.SIGTERM)
	return g, err
}

// fillWithBatches adds instances until the cluster has those of g. It counts and retries a batch that fails, so that an
// election appears in the results and does not end the run.
func (g *growth) fillWithBatches(ctx context.Context, c *cluster) error {
	const batchSize = 500
	var mu sync.Mutex
	began := time.Now()
	hosts, err := c.leaderFirst(ctx)
	if err != nil {
		return err
	}
	l, err := newLoad(c, 4, hosts[leader])
	if err != nil {
		return err
	}
	defer l.close()
	r := l.run(ctx, func(ctx context.Context, node connection, n int) error {
		var operations []string
		first := c.used + n*batchSize
		for number := first; number < min(first+batchSize, g.instances); number++ {
			operations = append(operations, `{"register":`+musterDocument(instance{number: number, lease: true})+"}")
		}
		body := `{"operations":[` + strings.Join(operations, ",") + "]}"
		return await(ctx, func(ctx context.Context) error {
			err := node.(musterConnection).expect(ctx, http.MethodPost, "/v1/batch", body, instance{number: first}.id())
			mu.Lock()
			defer mu.Unlock()
			g.note(err)
			return err
		})
	}, func(n int) bool { return c.used+n*batchSize >= g.instances })
	g.fill, c.used = time.Since(began), g.instances
	return r.first
}

// awaitCheckpoint waits until the checkpoint of every node has all writes. Otherwise its cost would count for other
// operations. A checkpoint that is being written may lack some, so the nodes first become idle.
func awaitCheckpoint(ctx context.Context, c *cluster) error {
	if err := c.awaitIdle(ctx, time.Second); err != nil {
		return err
	}
	before := readFiles(c)
	node := musterConnection{newHTTPConnection(c.hosts[0])}
	defer node.close()
	// Without a change, a node writes no checkpoint.
	if err := node.register(ctx, instance{version: 1, lease: true}); err != nil {
		return err
	}
	return await(ctx, func(ctx context.Context) error {
		sleep(ctx, 100*time.Millisecond)
		if _, checkpoints := completed(before, readFiles(c)); checkpoints == 0 {
			return errors.New("a node writes no checkpoint")
		}
		return nil
	})
}

// measureWrites writes until a node begins a snapshot, and then until each node has completed a snapshot and a
// checkpoint.
func (g *growth) measureWrites(ctx context.Context, l *load) {
	before := readFiles(l.cluster)
	writeUntil := func(done func([]files) bool) result {
		var ended atomic.Bool
		return l.run(ctx, func(ctx context.Context, node connection, n int) error {
			return node.register(ctx, instance{number: rand.IntN(g.instances), version: 2 + n, lease: true})
		}, func(n int) bool {
			if n%200 == 0 && done(readFiles(l.cluster)) {
				ended.Store(true)
			}
			return ended.Load()
		})
	}
	g.write = writeUntil(func(now []files) bool {
		return !slices.EqualFunc(before, now, func(a, b files) bool { return slices.Equal(a.snapshots, b.snapshots) })
	})
	_, g.earlyCheckpoints = completed(before, readFiles(l.cluster))
	g.writeDuringSnapshots = writeUntil(func(now []files) bool {
		snapshots, checkpoints := completed(before, now)
		return snapshots > 0 && checkpoints > 0
	})
	g.snapshots, g.checkpoints = completed(before, readFiles(l.cluster))
}

// files describes the data directory of a node. The metrics do not count checkpoints.
type files struct {
	snapshots   []string // The name of an unfinished one ends with .tmp.
	checkpoints int      // the number of the last transaction of bbolt
}

func readFiles(c *cluster) (nodes []files) {
	const transactionOffset = 64 // in each of bbolt's two meta pages
	for _, host := range c.hosts {
		var f files
		f.snapshots, _ = filepath.Glob(filepath.Join(c.dataDir(host), "raft", "snapshots", "*"))
		if db, err := os.Open(filepath.Join(c.dataDir(host), "state.db")); err == nil {
			pages := make([]byte, 2*os.Getpagesize())
			_, _ = io.ReadFull(db, pages)
			_ = db.Close()
			for page := range slices.Chunk(pages, os.Getpagesize()) {
				f.checkpoints = max(f.checkpoints, int(binary.NativeEndian.Uint64(page[transactionOffset:])))
			}
		}
		nodes = append(nodes, f)
	}
	return nodes
}

// completed returns how many snapshots and checkpoints each node has at least completed in between.
func completed(before, now []files) (snapshots, checkpoints int) {
	var s, c []int
	for n := range now {
		s = append(s, len(slices.DeleteFunc(slices.Clone(now[n].snapshots), func(name string) bool {
			return strings.HasSuffix(name, ".tmp") || slices.Contains(before[n].snapshots, name)
		})))
		c = append(c, now[n].checkpoints-before[n].checkpoints)
	}
	return slices.Min(s), slices.Min(c)
}

// term returns the term of the leader.
func term(ctx context.Context, c *cluster) (int, error) {
	hosts, err := c.leaderFirst(ctx)
	if err != nil {
		return 0, err
	}
	node := newHTTPConnection(hosts[leader])
	defer node.close()
	response, _, err := node.call(ctx, http.MethodGet, "/v1/cluster", "")
	if err != nil {
		return 0, err
	}
	var status struct{ Term int }
	if err := json.Unmarshal(response, &status); err != nil || status.Term == 0 {
		return 0, fmt.Errorf("the response has no term: %.300s", response)
	}
	return status.Term, nil
}

// restart is what a node has needed until it was ready.
type restart struct {
	took, cpu time.Duration
	memory    float64 // in MiB
	lag       int     // see [checkpointLag]
}

// restartFollower ends a follower with a signal, and starts it again.
func restartFollower(ctx context.Context, c *cluster, signal os.Signal) (r restart, err error) {
	hosts, err := c.leaderFirst(ctx)
	if err != nil {
		return r, err
	}
	host := hosts[follower]
	if err := c.processes[host].Process.Signal(signal); err != nil {
		return r, err
	}
	_ = c.processes[host].Wait()
	if r.lag, err = checkpointLag(c.dataDir(host)); err != nil {
		return r, err
	}
	began := time.Now()
	if err := c.start(host); err != nil {
		return r, err
	}
	if err := c.awaitReady(ctx, host); err != nil {
		return r, err
	}
	r.took, r.cpu = time.Since(began), c.only(host).cpuTime()
	r.memory, err = c.only(host).memory()
	return r, err
}

// checkpointLag returns by how many entries the checkpoint of a stopped node is behind its newest snapshot.
func checkpointLag(dataDir string) (lag int, err error) {
	db, err := bbolt.Open(filepath.Join(dataDir, "state.db"), 0, &bbolt.Options{ReadOnly: true})
	if err != nil {
		return 0, err
	}
	defer db.Close()
	var header struct{ Index int }
	err = db.View(func(tx *bbolt.Tx) error {
		return codec.DecodeJSON(tx.Bucket([]byte("meta")).Get([]byte("header")), &header)
	})
	snapshots, _ := filepath.Glob(filepath.Join(dataDir, "raft", "snapshots", "*[0-9]"))
	for _, path := range snapshots {
		var term, index int
		_, _ = fmt.Sscanf(filepath.Base(path), "%d-%d-", &term, &index)
		lag = max(lag, index-header.Index)
	}
	return lag, err
}

// growthTable returns a column for each size, and the first error of each.
func growthTable(sizes []growth) string {
	lines := [][]string{{"instances"}}
	var notes strings.Builder
	var largest growth // not of the baseline
	for _, g := range sizes {
		if g.suffix == "" {
			largest = g
		}
		lines[0] = append(lines[0], humanize.Comma(int64(g.instances))+g.suffix)
		if g.first != nil {
			fmt.Fprintf(&notes, "\nAn error with %d instances: %q\n", g.instances, g.first)
		}
	}
	lines[0] = append(lines[0], "largest ÷ smallest")
	measured := func(name, unit string, of func(growth) float64) {
		line := []string{name}
		for _, g := range sizes {
			line = append(line, figure{unit: unit}.format(of(g)))
		}
		lines = append(lines, append(line, ratio(of(largest), of(sizes[0]))))
	}
	counted := func(name string, of func(growth) int) {
		line := []string{name}
		for _, g := range sizes {
			line = append(line, fmt.Sprint(of(g)))
		}
		lines = append(lines, append(line, ""))
	}
	measured("CPU of a write", cpu.unit, func(g growth) float64 { return g.write.cpu })
	measured("CPU of a heartbeat", cpu.unit, func(g growth) float64 { return g.heartbeat.cpu })
	measured("CPU of a discovery", cpu.unit, func(g growth) float64 { return g.discovery.cpu })
	measured("CPU of the first discovery of a service", cpu.unit, func(g growth) float64 {
		return g.firstDiscovery.cpu
	})
	measured("p99 of a write", p99.unit, func(g growth) float64 { return g.write.p99 })
	measured("p99 of a write during snapshots", p99.unit, func(g growth) float64 { return g.writeDuringSnapshots.p99 })
	measured("memory after filling", memory.unit, func(g growth) float64 { return g.memoryFilled })
	measured("memory after all loads", memory.unit, func(g growth) float64 { return g.memoryUsed })
	measured("time to fill", " s", func(g growth) float64 { return g.fill.Seconds() })
	restarted := func(name string, of func(growth) restart) {
		measured(name+": time", " s", func(g growth) float64 { return of(g).took.Seconds() })
		measured(name+": CPU", " s", func(g growth) float64 { return of(g).cpu.Seconds() })
		measured(name+": memory", memory.unit, func(g growth) float64 { return of(g).memory })
	}
	restarted("start after a kill", func(g growth) restart { return g.afterKill })
	counted("start after a kill: entries from checkpoint to snapshot", func(g growth) int { return g.afterKill.lag })
	restarted("start after a stop", func(g growth) restart { return g.afterStop })
	counted("snapshots of each node", func(g growth) int { return g.snapshots })
	counted("checkpoints of each node", func(g growth) int { return g.checkpoints })
	counted("of these, in the CPU of a write", func(g growth) int { return g.earlyCheckpoints })
	counted("elections", func(g growth) int { return g.elections })
	counted("errors", func(g growth) int { return g.count })
	return table(lines) + notes.String()
}
