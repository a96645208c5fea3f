package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/client/apiclient"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
)

func (p *program) watch() *cobra.Command {
	q := newQueryFlags()
	var all bool
	cmd := &cobra.Command{
		Use:   "watch SERVICE...",
		Short: "Print changes of services as they happen",
		Long: `Print the instances of services with any status, and then their changes, until the command is interrupted. The
services need not exist yet. If the connection to the node is lost, the watch continues on another node
without missing a change.

-o json prints the events of the API, one per line; see docs/reference/api.md.`,
		Example: `  muster watch payments orders
  muster watch --all -o json`,
		Args: func(cmd *cobra.Command, args []string) error {
			switch {
			case all && len(args) > 0:
				return usagef("--all can't be combined with services: omit %q or --all", args[0])
			case !all && len(args) == 0:
				return usagef("SERVICE is missing: %s, or --all", usageLine(cmd))
			}
			for _, name := range args {
				if !registry.ValidName(name) {
					return invalidName("SERVICE", name)
				}
			}
			return nil
		},
		ValidArgsFunction: func(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			isArg := func(name string) bool { return slices.Contains(args, name) }
			return slices.DeleteFunc(p.complete(cmd, serviceNames), isArg), noFileCompletion
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			request := apiclient.WatchRequest{Services: args, All: all, Query: q.query()}
			return p.withClient(func(c *apiclient.Client) error { return p.printChanges(cmd.Context(), c, request) })
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "watch all services, including new ones")
	cmd.Flags().Var(&q.status, "status", "status of the instances (default any)")
	q.addTo(cmd.Flags())
	return cmd
}

// printChanges prints the events of a watch until ctx ends.
func (p *program) printChanges(ctx context.Context, client *apiclient.Client, request apiclient.WatchRequest) error {
	ctx, stop := untilClosed(ctx, p.stdout)
	defer stop()
	watching, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := time.AfterFunc(p.connection.timeout, func() {
		cancel(fmt.Errorf("%w: no node has responded within %s", fault.ErrTimeout, p.connection.timeout))
	})
	defer timeout.Stop()

	printEvent := func(e api.Event) error { return p.encodeItem(e) }
	if p.connection.format.value == formatTable {
		printEvent = newWatchTable(p.stdout, p.stderr, request.Services).add
	}
	reportInterruption := func(i apiclient.Interruption) {
		fmt.Fprintf(p.stderr, "muster: %s; continuing on %s\n", errorMessage(i.Err), i.Next)
	}
	for event, err := range apiclient.Watch(watching, client, request, reportInterruption) {
		if err != nil {
			return err
		}
		timeout.Stop()
		if err := printEvent(event); err != nil {
			return err
		}
	}
	if ctx.Err() != nil {
		return nil // Interrupting the command or closing its output is the normal way to end it.
	}
	return context.Cause(watching)
}

// untilClosed returns a context that also ends when the other end of a pipe is closed. Without it, 'muster watch
// payments | head -1' would run until the next change.
func untilClosed(ctx context.Context, pipe io.Writer) (closed context.Context, stop func()) {
	closed, cancel := context.WithCancel(ctx)
	file, ok := pipe.(*os.File)
	if !ok {
		return closed, cancel
	}
	return closed, concurrent.Start(closed, func(ctx context.Context) {
		defer cancel()
		for concurrent.Sleep(ctx, 500*time.Millisecond) {
			// Linux reports POLLERR. macOS reports POLLHUP, and only if an event is requested.
			files := []unix.PollFd{{Fd: int32(file.Fd()), Events: unix.POLLOUT}}
			if _, err := unix.Poll(files, 0); err == nil && files[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0 {
				return
			}
		}
	})
}

// watchTable prints a watch as a growing table: first a row for each instance, then one for each change. It keeps the
// last known state, so that it prints only differences after the watch was interrupted.
type watchTable struct {
	stdout, stderr io.Writer

	services    map[string]instancesByID
	beforeReset map[string]instancesByID // services that were not sent again yet after a reset
	rows        [][]string               // not printed yet
	widths      []int
	requested   []string // services on the command line
	printed     bool
}

type instancesByID map[string]*registry.Instance

func newWatchTable(stdout, stderr io.Writer, requested []string) *watchTable {
	header := []string{"CHANGE", "SERVICE", "ID", "ADDRESS", "STATUS", "TAGS"}
	return &watchTable{
		stdout: stdout, stderr: stderr, requested: requested, services: map[string]instancesByID{},
		rows: [][]string{header}, widths: make([]int, len(header)),
	}
}

// add handles an event. It prints the changes when an event completes the state.
func (t *watchTable) add(e api.Event) error {
	var err error
	switch e.Event {
	case api.EventReset:
		t.beforeReset, t.services = t.services, map[string]instancesByID{}
	case api.EventSnapshot:
		var s api.DiscoverResponse
		if err = json.Unmarshal(e.Data, &s); err == nil {
			t.replace(s.Service, s.Instances)
		}
	case api.EventDelta:
		var d api.Delta
		if err = json.Unmarshal(e.Data, &d); err == nil {
			for _, i := range d.Upserted {
				t.update(i)
			}
			for _, id := range d.Removed {
				t.remove(d.Service, id)
			}
		}
	}
	if err != nil {
		return fmt.Errorf("decode the event %s: %w; is the address that of a muster node?", e.Event, err)
	}
	if e.ID == nil {
		return nil
	}
	for _, service := range slices.Sorted(maps.Keys(t.beforeReset)) {
		t.replace(service, nil)
	}
	t.beforeReset = nil
	return t.print()
}

// replace sets all instances of a service.
func (t *watchTable) replace(service string, instances []*registry.Instance) {
	if old, ok := t.beforeReset[service]; ok {
		t.services[service] = old
		delete(t.beforeReset, service)
	}
	removed := maps.Clone(t.services[service])
	for _, i := range instances {
		delete(removed, i.ID)
		t.update(i)
	}
	for _, id := range slices.Sorted(maps.Keys(removed)) {
		t.remove(service, id)
	}
}

func (t *watchTable) update(i *registry.Instance) {
	change := "added"
	switch old, ok := t.services[i.Service][i.ID]; {
	case ok && old.ModifyIndex == i.ModifyIndex && addressOf(old) == addressOf(i): // After a reset, the index may be of another cluster.
		return
	case ok:
		change = "changed"
	case !t.printed:
		change = "present"
	}
	if t.services[i.Service] == nil {
		t.services[i.Service] = instancesByID{}
	}
	t.services[i.Service][i.ID] = i
	t.rows = append(t.rows, []string{change, i.Spelling(), i.ID, addressOf(i), statusOf(i), strings.Join(i.Tags, ",")})
}

func (t *watchTable) remove(service, id string) {
	if i, ok := t.services[service][id]; ok {
		delete(t.services[service], id)
		if len(t.services[service]) == 0 {
			delete(t.services, service)
		}
		t.rows = append(t.rows, []string{"removed", i.Spelling(), id, "", "", ""})
	}
}

// print prints the new rows. Columns can only get wider, because earlier rows can't be changed.
func (t *watchTable) print() error {
	if !t.printed {
		t.printed = true
		for _, service := range t.requested {
			if len(t.services[registry.FoldName(service)]) == 0 {
				fmt.Fprintf(t.stderr, "%s has no matching instance yet\n", service)
			}
		}
	}
	_, err := io.WriteString(t.stdout, alignColumns(t.widths, t.rows))
	t.rows = nil
	return err
}
