package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os/exec"
	"time"
)

const (
	replicaInstances = 100_000
	replicaWatchers  = 3000
)

// replicaCosts has the CPU time of the leader with one number of read replicas.
type replicaCosts struct {
	replicas                               int
	idle                                   float64 // in ms for each second
	write, discovery, linearizable, change result
	join                                   time.Duration // of the last replica
}

// measureReplicas fills an empty cluster of Muster, and adds read replicas in steps.
// It measures the leader at each step.
func measureReplicas(ctx context.Context, c *cluster, d time.Duration) (steps []replicaCosts, err error) {
	filling := growth{instances: replicaInstances}
	if err := cmp.Or(filling.fillWithBatches(ctx, c), awaitCheckpoint(ctx, c)); err != nil {
		return nil, err
	}
	voters, err := c.leaderFirst(ctx)
	if err != nil {
		return nil, err
	}
	onlyLeader := c.only(voters[leader])
	replicas := &cluster{system: c.system, dir: c.dir, hosts: c.hosts, processes: map[string]*exec.Cmd{}}
	var replicaHosts []string
	for n, count := range []int{0, 2, 8} {
		log.Printf("%d read replicas", count)
		step, readHosts := replicaCosts{replicas: count}, voters
		for len(replicaHosts) < count {
			host, began := randomHost(), time.Now()
			if err := replicas.start(host); err != nil {
				return steps, err
			}
			defer replicas.kill(host)
			if err := replicas.awaitReady(ctx, host); err != nil {
				return steps, err
			}
			replicaHosts = append(replicaHosts, host)
			step.join, readHosts = time.Since(began), replicaHosts
		}
		if err := cmp.Or(replicas.awaitIdle(ctx, time.Second), c.awaitIdle(ctx, time.Second)); err != nil {
			return steps, err
		}
		changed := instance{number: n * serviceSize, version: 1, lease: true}
		if err := step.measure(ctx, onlyLeader, voters[leader], readHosts, changed, d); err != nil {
			return steps, err
		}
		steps = append(steps, step)
	}
	now, err := c.leaderFirst(ctx)
	if err == nil && now[leader] != voters[leader] {
		err = errors.New("the leader has changed during the measurement of read replicas")
	}
	return steps, err
}

// measure runs each load for d. The watchers follow the service of the instance changed.
func (r *replicaCosts) measure(
	ctx context.Context, c *cluster, leaderHost string, readHosts []string, changed instance, d time.Duration,
) error {
	writer, err := newLoad(c, 1, leaderHost)
	if err != nil {
		return err
	}
	defer writer.close()
	readers, err := newLoad(c, 16, readHosts...)
	if err != nil {
		return err
	}
	defer readers.close()

	before := c.cpuTime()
	sleep(ctx, d)
	r.idle = (c.cpuTime() - before).Seconds() * 1000 / d.Seconds()

	discover := func(q query) operation {
		return func(ctx context.Context, node connection, n int) error {
			return checkDiscovery(ctx, node, instance{number: n % 10 * serviceSize}.service(), q, serviceSize)
		}
	}
	r.discovery = readers.runFor(ctx, discover(local), d)
	r.linearizable = readers.runFor(ctx, discover(linearizable), d)
	if r.change, err = measureChanges(ctx, c, readHosts, changed, replicaWatchers, connection.watch, d/4); err != nil {
		return err
	}
	r.write = writer.runFor(ctx, func(ctx context.Context, node connection, _ int) error {
		return node.register(ctx, instance{number: rand.IntN(replicaInstances), version: rand.Int(), lease: true})
	}, d)
	return errors.Join(r.discovery.first, r.linearizable.first, r.write.first)
}

// replicaTable returns a column for each number of replicas.
func replicaTable(steps []replicaCosts) string {
	lines := [][]string{{"read replicas"}}
	for _, r := range steps {
		lines[0] = append(lines[0], fmt.Sprint(r.replicas))
	}
	add := func(name, unit string, of func(replicaCosts) float64) {
		line := []string{name}
		for _, r := range steps {
			line = append(line, figure{unit: unit}.format(of(r)))
		}
		lines = append(lines, line)
	}
	add("leader's CPU in an idle second", " ms", func(r replicaCosts) float64 { return r.idle })
	add("leader's CPU in a second of discoveries", " ms", func(r replicaCosts) float64 {
		return r.discovery.cpu * r.discovery.rate / 1000
	})
	add("leader's CPU for a linearizable discovery", cpu.unit,
		func(r replicaCosts) float64 { return r.linearizable.cpu })
	add("leader's CPU for a change with watchers", cpu.unit, func(r replicaCosts) float64 { return r.change.cpu })
	add("leader's CPU for a write", cpu.unit, func(r replicaCosts) float64 { return r.write.cpu })
	add("time until a new replica is ready", " s", func(r replicaCosts) float64 { return r.join.Seconds() })
	return table(lines)
}
