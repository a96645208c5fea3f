package discovery

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/registry"
)

// watchTable prints a watch as a growing table: first a row for each instance, then one for each
// change. It keeps the last known state, so that it prints only differences after the watch was
// interrupted.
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
		stdout:    stdout,
		stderr:    stderr,
		services:  map[string]instancesByID{},
		rows:      [][]string{header},
		widths:    make([]int, len(header)),
		requested: requested,
	}
}

// add handles an event. It prints the changes when an event completes the state.
func (t *watchTable) add(e api.Event) error {
	var err error
	switch e.Event {
	case api.EventReset:
		t.beforeReset = t.services
		t.services = map[string]instancesByID{}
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
		return fmt.Errorf("decode %s event: %w; check that the address points to a Muster node", e.Event, err)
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
	old, isKnown := t.services[i.Service][i.ID]
	if isKnown && isUnchanged(old, i) {
		return
	}

	change := "added"
	switch {
	case isKnown:
		change = "changed"
	case !t.printed:
		change = "present"
	}
	if t.services[i.Service] == nil {
		t.services[i.Service] = instancesByID{}
	}
	t.services[i.Service][i.ID] = i
	row := []string{change, i.DisplayService(), i.ID, cli.AddressOf(i), cli.StatusOf(i), strings.Join(i.Tags, ",")}
	t.rows = append(t.rows, row)
}

// isUnchanged reports whether an instance is the same as before. The index alone is not enough,
// because after a reset it may come from another cluster.
func isUnchanged(old, now *registry.Instance) bool {
	return old.ModifyIndex == now.ModifyIndex && cli.AddressOf(old) == cli.AddressOf(now)
}

func (t *watchTable) remove(service, id string) {
	if i, ok := t.services[service][id]; ok {
		delete(t.services[service], id)
		if len(t.services[service]) == 0 {
			delete(t.services, service)
		}
		t.rows = append(t.rows, []string{"removed", i.DisplayService(), id, "", "", ""})
	}
}

// print prints the new rows. Columns can only get wider, because earlier rows can't be changed.
func (t *watchTable) print() error {
	if !t.printed {
		t.printed = true
		for _, service := range t.requested {
			if len(t.services[registry.FoldName(service)]) == 0 {
				fmt.Fprintf(t.stderr, "%s has no matching instances yet\n", service)
			}
		}
	}
	_, err := io.WriteString(t.stdout, cli.AlignColumns(t.widths, t.rows))
	t.rows = nil
	return err
}
