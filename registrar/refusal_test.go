package registrar

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registry"
)

// setRefused is like set, but each entry is refused. The function change may alter it further.
func (h host) setRefused(list string, change func(*Entry)) {
	entries := entriesOf(h.name, list)
	for n := range entries {
		entries[n].Origin = "typo"
		entries[n].Err = errors.New("a label is wrong")
		change(&entries[n])
	}
	h.update(entries, nil)
}

func TestRefusedEntryKeepsItsInstance(t *testing.T) {
	for name, change := range map[string]func(*Entry){
		"invalid weight": func(e *Entry) { e.Instance.Weight = -1 },
		"no port":        func(e *Entry) { e.Instance.Port = 0 },
		"no ID":          func(e *Entry) { e.Instance.ID = "" },
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(f *fixture) {
				h := f.start("h")
				h.set("a:1")
				f.want(moment, "a:1")
				h.setRefused("a:1", change)
				f.want(2*leaseTTL, "a:1")
				if lines := strings.Count(f.log.String(), "existing instances stay registered"); lines != 1 {
					f.Errorf("got %d lines about the refusal, want 1\n%s", lines, &f.log)
				}

				h.stop()
				h = f.start("h")
				h.setRefused("a:1", change)
				f.want(2*leaseTTL, "a:1")
				f.wantWrites(1)
				if h.refused.Load() != 1 || h.instances.Load() != 1 {
					f.Errorf("got %d refused and %d instances, want 1 of each", h.refused.Load(), h.instances.Load())
				}

				for _, list := range []string{"a:1!", "a:1", ""} {
					h.setRefused(list, change)
					f.want(moment, list)
					f.want(2*leaseTTL, list)
				}
				h.setRefused("a:1", change)
				f.want(moment, "")
				h.set("a:1")
				f.want(moment, "a:1")
				if got := h.refused.Load(); got != 0 {
					f.Errorf("got %d refused entries after the correction, want 0", got)
				}
			})
		})
	}
}

func TestKeptCopyGivesWayToAnApplication(t *testing.T) {
	withFixture(t, func(f *fixture) {
		h := f.start("consul:dc1")
		h.set("a:1")
		f.want(moment, "a:1")
		h.setRefused("a:1", func(*Entry) {})
		f.must(apiclient.Do(f.Context(), f.client,
			apiclient.Register(registry.Instance{Service: "web", ID: "own", Address: "127.0.0.1", Port: 1})))
		f.want(30*time.Second, "own:1")
	})
}

func TestWhichInstanceARefusedEntryKeeps(t *testing.T) {
	const (
		kept    = "refuse unchanged"
		removed = "refuse deregister"
	)
	for name, test := range map[string]struct {
		change func(*Entry, *auth.Permissions)
		want   string
	}{
		"same endpoint":   {func(*Entry, *auth.Permissions) {}, kept},
		"another service": {func(e *Entry, _ *auth.Permissions) { e.Instance.Service = "w b" }, removed},
		"another ID":      {func(e *Entry, _ *auth.Permissions) { e.Instance.ID = "b" }, removed},
		"another address": {func(e *Entry, _ *auth.Permissions) { e.Instance.Address = "::1" }, removed},
		"another port":    {func(e *Entry, _ *auth.Permissions) { e.Instance.Port = 2 }, removed},
		"withdrawn":       {func(e *Entry, _ *auth.Permissions) { e.Withdrawn = true }, removed},
		"may not write":   {func(_ *Entry, p *auth.Permissions) { p.Write = nil }, removed},
		"only a service": {
			func(e *Entry, _ *auth.Permissions) { e.Instance = registry.Instance{Service: "web"} }, removed,
		},
		"may not add a check": {func(e *Entry, _ *auth.Permissions) {
			e.Err = nil
			e.Instance.Checks = []registry.Check{{Type: registry.CheckHTTP, Path: "/"}}
		}, kept},
	} {
		t.Run(name, func(t *testing.T) {
			e := entriesOf("h", "a:1")[0]
			c := comparison{
				owner:      "h",
				me:         api.Me{Permissions: auth.Permissions{Write: auth.Patterns{"*"}}},
				registered: map[string][]*registry.Instance{"web": {e.Instance.Clone()}},
			}
			e.Err = errors.New("a label is wrong")
			test.change(&e, &c.me.Permissions)
			if got := actionsOf(c.plan([]Entry{e})); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

func TestRefusedEntriesAreReportedOnceAndLeaveValidOnesAlone(t *testing.T) {
	valid := entriesOf("h", "a:1!")[0]
	c := comparison{
		owner:      "h",
		me:         api.Me{Permissions: auth.Permissions{Write: auth.Patterns{"*"}}},
		registered: map[string][]*registry.Instance{"web": {valid.Instance.Clone()}},
	}
	refused := func(address string) Entry {
		i := registry.Instance{Service: "web", Address: address}
		return Entry{Origin: "Service web", Instance: i, Err: errors.New("it has several ports")}
	}
	got := actionsOf(c.plan([]Entry{refused("127.0.0.1"), refused("127.0.0.2"), valid}))
	if want := "report refuse"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func actionsOf(plan Plan) string {
	var actions []Action
	for _, c := range plan {
		actions = append(actions, c.Action)
	}
	return strings.Trim(fmt.Sprint(actions), "[]")
}
