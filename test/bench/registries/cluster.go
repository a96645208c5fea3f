package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// waitLimit limits each wait for a cluster.
const waitLimit = 3 * time.Minute

// cluster is three processes of a system.
type cluster struct {
	*system
	dir       string
	hosts     []string
	processes map[string]*exec.Cmd // by host
	used      int                  // instances with lower numbers may be registered
	// the first instance of the services that discoveries read; nil until they are registered
	readable *instance
}

// withCluster starts a cluster, calls use when it is ready, and removes its processes and data.
func withCluster(ctx context.Context, s *system, use func(*cluster) error) error {
	dir, err := os.MkdirTemp("", "muster-bench")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	c := &cluster{system: s, dir: dir, processes: map[string]*exec.Cmd{}}
	for range 3 {
		c.hosts = append(c.hosts, randomHost())
	}
	if s.beforeStart != nil {
		if err := s.beforeStart(c); err != nil {
			return err
		}
	}
	for _, host := range c.hosts {
		if err := c.start(host); err != nil {
			return err
		}
		defer c.kill(host)
	}
	if s.afterStart != nil {
		err = s.afterStart(ctx, c)
	}
	if err == nil {
		_, err = c.leaderFirst(ctx)
	}
	if err != nil {
		log, _ := os.ReadFile(c.dataDir(c.hosts[0]) + ".log")
		return fmt.Errorf("%s is not ready: %w; the end of a node's log:\n%s", s.name, err, log[max(0, len(log)-1000):])
	}
	return use(c)
}

// randomHost returns a loopback address. It is random, so that clusters can share a machine.
func randomHost() string {
	return fmt.Sprintf("127.%d.%d.%d", 100+rand.IntN(100), rand.IntN(256), 1+rand.IntN(254))
}

// withClusters is like withCluster for several systems at the same time.
func withClusters(ctx context.Context, systems []*system, use func([]*cluster) error) error {
	if len(systems) == 0 {
		return use(nil)
	}
	return withCluster(ctx, systems[0], func(first *cluster) error {
		return withClusters(ctx, systems[1:], func(others []*cluster) error { return use(append(others, first)) })
	})
}

func (c *cluster) dataDir(host string) string { return filepath.Join(c.dir, host) }

func (c *cluster) start(host string) error {
	dir := c.dataDir(host)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	log, err := os.Create(dir + ".log")
	if err != nil {
		return err
	}
	defer log.Close()
	process := command(c.cpus, c.binary, c.arguments(dir, host, c.hosts)...)
	process.Stdout, process.Stderr = log, log
	if err := process.Start(); err != nil {
		return err
	}
	c.processes[host] = process
	return nil
}

// command returns a process that ends with this one. It may use the given CPUs, or all if the list is empty.
func command(cpus, binary string, arguments ...string) *exec.Cmd {
	if cpus != "" {
		binary, arguments = "taskset", append([]string{"--cpu-list", cpus, binary}, arguments...)
	}
	process := exec.Command(binary, arguments...)
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL, Setpgid: true}
	return process
}

// only returns a cluster whose CPU time and memory are those of one node.
func (c *cluster) only(host string) *cluster {
	return &cluster{system: c.system, processes: map[string]*exec.Cmd{host: c.processes[host]}}
}

// kill sends SIGKILL and waits until the process has exited.
func (c *cluster) kill(host string) {
	_ = c.processes[host].Process.Kill()
	_ = c.processes[host].Wait()
}

// stop sends a signal and waits until the process has exited or is frozen. Call [cluster.kill] afterwards.
func (c *cluster) stop(host string, signal syscall.Signal) error {
	process := c.processes[host].Process
	if err := process.Signal(signal); err != nil {
		return err
	}
	return unix.Waitid(unix.P_PID, process.Pid, new(unix.Siginfo), unix.WEXITED|unix.WSTOPPED|unix.WNOWAIT, nil)
}

// newService returns the first instance of a service that has none yet.
func (c *cluster) newService() instance {
	first := (c.used + serviceSize - 1) / serviceSize * serviceSize
	c.used = first + serviceSize
	return instance{number: first}
}

// leaderFirst waits until all nodes are ready and one is the leader. It returns their hosts, the leader's first.
func (c *cluster) leaderFirst(ctx context.Context) (hosts []string, err error) {
	err = await(ctx, func(ctx context.Context) error {
		var leaders, followers []string
		for _, host := range c.hosts {
			err := c.ask(ctx, host, func(ctx context.Context, node connection) error {
				leads, err := node.isLeader(ctx)
				if leads {
					leaders = append(leaders, host)
				} else {
					followers = append(followers, host)
				}
				return err
			})
			if err != nil {
				return err
			}
		}
		if hosts = slices.Concat(leaders, followers); len(leaders) != 1 {
			return fmt.Errorf("%d nodes are leaders", len(leaders))
		}
		return nil
	})
	return hosts, err
}

// awaitReady waits until one node is ready.
func (c *cluster) awaitReady(ctx context.Context, host string) error {
	return await(ctx, func(ctx context.Context) error {
		return c.ask(ctx, host, func(ctx context.Context, node connection) error {
			_, err := node.isLeader(ctx)
			return err
		})
	})
}

// awaitService waits until every node shows a service with this many instances.
func (c *cluster) awaitService(ctx context.Context, service string, want int) error {
	return await(ctx, func(ctx context.Context) (err error) {
		for _, host := range c.hosts {
			err = errors.Join(err, c.ask(ctx, host, func(ctx context.Context, node connection) error {
				return checkDiscovery(ctx, node, service, local, want)
			}))
		}
		return err
	})
}

func checkDiscovery(ctx context.Context, node connection, service string, q query, want int) error {
	n, err := node.discover(ctx, service, q)
	if err == nil && n != want {
		return fmt.Errorf("the discovery of %s has %d instances, want %d", service, n, want)
	}
	return err
}

// ask uses a new connection and a short timeout, because gRPC waits for a second after a refused connection.
func (c *cluster) ask(ctx context.Context, host string, query func(context.Context, connection) error) error {
	node, err := c.connect(host)
	if err != nil {
		return err
	}
	defer node.close()
	ctx, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
	defer cancel()
	return query(ctx, node)
}

// awaitIdle waits until the nodes together use less than a third of a core for the given time.
func (c *cluster) awaitIdle(ctx context.Context, d time.Duration) error {
	return await(ctx, func(ctx context.Context) error {
		before := c.cpuTime()
		sleep(ctx, d)
		if c.cpuTime()-before > d/3 {
			return errors.New("the nodes do not become idle")
		}
		return ctx.Err()
	})
}

// cpuTime returns the user and system time of all nodes together.
func (c *cluster) cpuTime() (sum time.Duration) {
	for _, p := range c.processes {
		var t unix.Timespec
		// the clock of clock_getcpuclockid(3); /proc has steps of 10 ms
		_ = unix.ClockGettime(int32(^p.Process.Pid<<3|2), &t)
		sum += time.Duration(t.Nano())
	}
	return sum
}

// memory returns the largest resident set of a node, in MiB. It includes the pages of mapped files.
func (c *cluster) memory() (float64, error) {
	largest := 0
	for host, p := range c.processes {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", p.Process.Pid))
		var size, resident int
		if _, _ = fmt.Sscan(string(text), &size, &resident); resident == 0 {
			return 0, errors.Join(fmt.Errorf("the node at %s has exited", host), err)
		}
		largest = max(largest, resident)
	}
	return float64(largest*os.Getpagesize()) / (1 << 20), nil
}

// await calls try until it succeeds. If that takes too long, it returns the last error.
func await(ctx context.Context, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, waitLimit)
	defer cancel()
	for {
		if err := try(ctx); err == nil || ctx.Err() != nil {
			return err
		}
		sleep(ctx, 5*time.Millisecond)
	}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
