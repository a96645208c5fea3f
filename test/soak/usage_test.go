package soak

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/musterhq/muster/test/testcluster"
)

const (
	sampleInterval = 15 * time.Second

	// tolerance is the share by which a resource may differ between two periods without a leak.
	tolerance = 0.05

	// The file of the Raft log never shrinks, and grows in steps of a little more than 16 MiB. It may take a step at
	// any time, because a restart postpones the next snapshot and so lets the log get longer than ever before. A log
	// that is never compacted takes several steps between the two periods.
	raftLogFile    = "raft.db"
	raftLogStepKiB = 17 << 10
)

// resource is something that a process uses.
type resource struct {
	name  string
	noise int // a difference that is too small to count, even if it exceeds the tolerance
	read  func(context.Context, *process) (int, error)

	survivesRestart bool
}

var resources = []resource{
	{name: "heap KiB", noise: 128, read: readHeap},
	{name: "resident KiB", noise: 2048, read: readResident},
	{name: "goroutines", noise: 8, read: readGoroutines},
	{name: "files", noise: 5, read: readFiles},
	{name: "Raft log KiB", noise: raftLogStepKiB, read: readRaftLog, survivesRestart: true},
	{name: "other disk KiB", noise: 16, read: readOtherDisk, survivesRestart: true},
}

// process is a process whose resources are recorded.
type process struct {
	name     string
	pid      atomic.Int64
	restarts int
	profiles string // address of Go's profiles
	dir      string // where it stores data, or ""
	samples  []sample
}

type sample struct {
	at     time.Duration // since the start
	values []int         // for each of the resources
}

// usage has the processes that are recorded. Only restarted may be called while record runs.
type usage []*process

func (u *usage) add(name string, pid int, profiles, dir string) {
	p := &process{name: name, profiles: profiles, dir: dir}
	p.pid.Store(int64(pid))
	*u = append(*u, p)
}

func (u *usage) restarted(name string, pid int) {
	for _, p := range *u {
		if p.name == name {
			p.pid.Store(int64(pid))
			p.restarts++
		}
	}
}

// record takes samples until ctx ends, and writes them to usage.tsv. It also keeps the last heap profile of each half.
func (u *usage) record(ctx context.Context, t *testing.T, duration time.Duration) {
	write := func(name string, content []byte) {
		if err := os.WriteFile(filepath.Join(t.ArtifactDir(), name), content, 0o600); err != nil {
			t.Error(err)
		}
	}
	table := []byte("seconds\tprocess\tresource\tvalue\n")
	for start, ticks := time.Now(), time.Tick(sampleInterval); ctx.Err() == nil; <-ticks {
		for _, p := range *u {
			at := time.Since(start)
			values, heap, err := p.read(ctx)
			if err != nil {
				fmt.Fprintf(os.Stderr, "no sample of %s: %v\n", p.name, err)
				continue // That is normal for a node with a fault. compare notices if too many samples are missing.
			}
			p.samples = append(p.samples, sample{at, values})
			for i, r := range resources {
				table = fmt.Appendf(table, "%.0f\t%s\t%s\t%d\n", at.Seconds(), p.name, r.name, values[i])
			}
			write(fmt.Sprintf("%s.heap%d", p.name, min(2, 1+int(2*at/duration))), heap)
		}
		write("usage.tsv", table)
	}
}

// read returns the value of each resource, and a heap profile.
func (p *process) read(ctx context.Context) (values []int, heap []byte, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	if heap, err = p.profile(ctx, "heap?gc=1"); err != nil {
		return nil, nil, err
	}
	for _, r := range resources {
		value, err := r.read(ctx, p)
		if err != nil {
			return nil, nil, err
		}
		values = append(values, value)
	}
	return values, heap, nil
}

func (p *process) profile(ctx context.Context, name string) ([]byte, error) {
	response, err := testcluster.Get(ctx, "http://"+p.profiles+"/debug/pprof/"+name)
	return response.Body, err
}

// readHeap returns the live heap. Its garbage collection is the second in a row, and so empties each sync.Pool.
func readHeap(ctx context.Context, p *process) (int, error) {
	text, err := p.profile(ctx, "heap?gc=1&debug=1")
	size, missing := numberAfter("# HeapAlloc =", text)
	return size >> 10, errors.Join(err, missing)
}

// readResident leaves out the pages of files, which the kernel can take back.
func readResident(_ context.Context, p *process) (int, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.pid.Load()))
	size, missing := numberAfter("RssAnon:", text)
	return size, errors.Join(err, missing)
}

func readGoroutines(ctx context.Context, p *process) (int, error) {
	text, err := p.profile(ctx, "goroutine?debug=1")
	n, missing := numberAfter("goroutine profile: total", text)
	return n, errors.Join(err, missing)
}

// readFiles counts open files and sockets.
func readFiles(_ context.Context, p *process) (int, error) {
	proc, err := procfs.NewProc(int(p.pid.Load()))
	if err != nil {
		return 0, err
	}
	return proc.FileDescriptorsLen() // Before Linux 6.2, this needs root, because Muster is not dumpable.
}

func readRaftLog(_ context.Context, p *process) (int, error) {
	return p.diskUsage(func(name string) bool { return name == raftLogFile })
}

func readOtherDisk(_ context.Context, p *process) (int, error) {
	return p.diskUsage(func(name string) bool { return name != raftLogFile })
}

// diskUsage returns the size in KiB of those files of the process whose base name matches.
func (p *process) diskUsage(matches func(name string) bool) (size int, err error) {
	if p.dir == "" {
		return 0, nil
	}
	err = filepath.Walk(p.dir, func(_ string, info fs.FileInfo, err error) error {
		if err == nil && matches(info.Name()) {
			size += int(info.Size())
		}
		return err
	})
	return size >> 10, err
}

func numberAfter(label string, text []byte) (int, error) {
	match := regexp.MustCompile(label + `\s+(\d+)`).FindSubmatch(text)
	if match == nil {
		return 0, fmt.Errorf("%q is missing", label)
	}
	return strconv.Atoi(string(match[1]))
}

// compare compares the first third of the second half with its last third, by their medians. It returns a table in
// Markdown, and a problem for each resource that has grown.
func (u *usage) compare(duration time.Duration) (table string, problems []string) {
	var b strings.Builder
	b.WriteString("\n| process |")
	for _, r := range resources {
		fmt.Fprintf(&b, " %s |", r.name)
	}
	b.WriteString("\n| --- |" + strings.Repeat(" --- |", len(resources)))
	period := duration / 6
	for _, p := range *u {
		fmt.Fprintf(&b, "\n| %s |", p.name)
		for i, r := range resources {
			before, okBefore := p.median(i, duration/2, period)
			after, okAfter := p.median(i, duration-period, period)
			fmt.Fprintf(&b, " %d → %d |", before, after)
			switch {
			case !okBefore || !okAfter:
				problems = append(problems, fmt.Sprintf("%s: too few samples of %s", p.name, r.name))
			case p.restarts > 0 && !r.survivesRestart:
				// The value depends on how long ago the last restart was, and on how many clients have come back since.
			case after-before > max(r.noise, int(tolerance*float64(before))):
				problems = append(problems, fmt.Sprintf("%s: %s grew from %d to %d", p.name, r.name, before, after))
			}
		}
	}
	return b.String() + "\n\n", problems
}

// median returns the median of a resource in a period, or false if half of the samples are missing.
func (p *process) median(resource int, from, length time.Duration) (int, bool) {
	var values []int
	for _, s := range p.samples {
		if s.at >= from && s.at < from+length {
			values = append(values, s.values[resource])
		}
	}
	if len(values) <= int(length/sampleInterval)/2 {
		return 0, false
	}
	slices.Sort(values)
	return values[len(values)/2], true
}

func TestCompareFindsOnlyGrowthInTheSecondHalf(t *testing.T) {
	for name, test := range map[string]struct {
		value    func(minute int) int
		lasts    time.Duration
		restarts int
		problems int
	}{
		"a cache that is full after 40 minutes": {func(m int) int { return 1000 * min(m, 40) }, fullRun, 0, 0},
		"a log that is compacted":               {func(m int) int { return 10_000 * (1 + m%5) }, fullRun, 0, 0},
		"a leak": {
			func(m int) int { return 30_000 + 1000*m }, fullRun, 0, len(resources),
		},
		"a leak that is smaller than a step of the Raft log": {
			func(m int) int { return 30_000 + 100*m }, fullRun, 0, len(resources) - 1,
		},
		"a disk that fills despite restarts": {func(m int) int { return 30_000 + 100*m }, fullRun, 20, 1},
		"a log that grows despite restarts":  {func(m int) int { return 30_000 + 1000*m }, fullRun, 20, 2},
		"a process that has died":            {func(int) int { return 1000 }, time.Hour, 0, len(resources)},
	} {
		p := &process{restarts: test.restarts}
		for at := time.Duration(0); at < test.lasts; at += sampleInterval {
			p.samples = append(p.samples,
				sample{at, slices.Repeat([]int{test.value(int(at.Minutes()))}, len(resources))})
		}
		if _, problems := (&usage{p}).compare(fullRun); len(problems) != test.problems {
			t.Errorf("%s: got %q, want %d problems", name, problems, test.problems)
		}
	}
}
