// Registries compares Muster with etcd, Consul and the floor that Raft and net/http set. It needs Linux. The Makefile builds
// the programs and runs it: see make bench-registries.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

type options struct {
	bin, baseline string
	rows, systems string
	rounds, kills int
	duration      time.Duration
}

func main() {
	var o options
	flag.StringVar(&o.bin, "bin", "bin", "folder with the programs muster, etcd and floor")
	flag.StringVar(&o.baseline, "baseline", "", "another muster program, for a further column")
	flag.StringVar(&o.rows, "rows", "", "regular expression that selects rows")
	flag.StringVar(&o.systems, "systems", "", "regular expression that selects systems: muster, baseline, etcd, consul, floor")
	flag.IntVar(&o.rounds, "rounds", 3, "number of rounds")
	flag.IntVar(&o.kills, "kills", 3, "killed leaders in each round")
	flag.DurationVar(&o.duration, "duration", 1500*time.Millisecond, "time of each load")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	signal.Ignore(syscall.SIGPIPE) // The data must be removed even if nobody reads the output.
	log.SetFlags(log.Ltime)
	if err := run(ctx, o); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, o options) error {
	var disk unix.Statfs_t
	if unix.Statfs(os.TempDir(), &disk) == nil && disk.Type == unix.TMPFS_MAGIC {
		return fmt.Errorf("%s is in memory, where a sync costs nothing: set TMPDIR to a folder on a disk", os.TempDir())
	}
	return runComparison(ctx, o)
}

func runComparison(ctx context.Context, o options) error {
	systems, groups, err := choose(o)
	if err != nil {
		return err
	}
	began := time.Now()
	c := compare(ctx, systems, groups, o.rounds)
	fmt.Print(conditions(systems, began), "\n", c.details(), "\n", c.summary())
	for _, f := range c.failed {
		if f.count > 0 {
			return errors.New("some operations have failed: see the tables")
		}
	}
	return ctx.Err()
}

// choose returns the systems and the rows that the options select.
func choose(o options) ([]*system, []group, error) {
	systemPattern, err1 := regexp.Compile("(?i)" + o.systems)
	rowPattern, err2 := regexp.Compile("(?i)" + o.rows)
	if err := errors.Join(err1, err2); err != nil {
		return nil, nil, err
	}
	consul, _ := exec.LookPath("consul")
	systems := slices.DeleteFunc([]*system{
		musterSystem("Muster", filepath.Join(o.bin, "muster")),
		musterSystem("baseline", o.baseline),
		etcdSystem(filepath.Join(o.bin, "etcd")),
		consulSystem(consul),
		floorSystem(filepath.Join(o.bin, "floor")),
	}, func(s *system) bool { return s.program == "" || !systemPattern.MatchString(s.name) })

	var selected []group
	for _, g := range groups(o.duration, o.kills) {
		if g.rows = slices.DeleteFunc(g.rows, func(r row) bool { return !rowPattern.MatchString(r.name) }); len(g.rows) > 0 {
			selected = append(selected, g)
		}
	}
	if len(systems) == 0 || len(selected) == 0 {
		return nil, nil, errors.New("no system or no row matches: check -systems and -rows")
	}
	return systems, selected, nil
}
