package expired

import (
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/lb/roster"
	"github.com/musterhq/muster/registry"
)

// instancesOf returns one instance for each letter. h is healthy. All others have expired: e only that, u is also
// unreachable, m in maintenance, c has a failed check, r has reported a failure, and n is a new process. A dash is a
// deregistered instance.
func instancesOf(states string) (list []registry.Instance) {
	for n, state := range states {
		i := registry.Instance{ID: strconv.Itoa(n), Status: registry.Unhealthy, Expired: true}
		i.Lease = &registry.Lease{TTL: registry.Duration(15 * time.Second)}
		switch state {
		case '-':
			continue
		case 'h':
			i.Status, i.Expired = registry.Healthy, false
		case 'm':
			i.Maintenance.Enabled = true
		case 'c':
			i.Checks = []registry.Check{{Status: registry.Unhealthy}}
		case 'r':
			i.Reported.Status = registry.Unhealthy
		case 'n':
			i.Incarnation++
		}
		list = append(list, i)
	}
	return list
}

func TestWhichInstancesAreKept(t *testing.T) {
	for name, c := range map[string]struct{ steps, filter, want string }{
		"all expire":                      {steps: "hhh eee", want: "012"},
		"one after the other":             {steps: "hhh ehh eeh", want: "012"},
		"for a long time":                 {steps: "hhh eee wait eee wait eee", want: "012"},
		"only half":                       {steps: "hhhh eehh", want: "23"},
		"most have returned":              {steps: "hhh eee ehh", want: "12"},
		"never used":                      {steps: "eee", want: ""},
		"died long ago":                   {steps: "hhh ehh wait eeh", want: "2"},
		"other reasons":                   {steps: "hhhhhh eeeeee e-mcrn", want: "0"},
		"a failed connection is final":    {steps: "hhh eee uee eee", want: "12"},
		"a failed check is final":         {steps: "hhh eee cee eee", want: "12"},
		"maintenance is not final":        {steps: "hhh eee mee eee", want: "012"},
		"also in a minority":              {steps: "hhh uhh eeh", want: "12"},
		"until the instance is healthy":   {steps: "hhh uee hhh eee", want: "012"},
		"a dropped instance still counts": {steps: "hhhhh eeehh ueehh", want: "1234"},
		"the filter decides what is used": {steps: "hhhh eehh", filter: `id == "0"`, want: "023"},
	} {
		synctest.Test(t, func(t *testing.T) {
			var k Keeper
			if c.filter != "" {
				k.Filter, _ = registry.CompileFilter(c.filter)
			}
			var registered, last roster.List
			for step := range strings.FieldsSeq(c.steps) {
				time.Sleep(5 * time.Second)
				if step == "wait" {
					time.Sleep(time.Hour)
					continue
				}
				failed := func(id string, _ time.Duration) bool { return step[id[0]-'0'] == 'u' }
				registered = roster.Share(registry.Snapshot{Instances: instancesOf(step)}, registered).Instances
				last = k.Apply(registered, failed)
			}
			var got strings.Builder
			for _, i := range last {
				if i.Discoverable() {
					got.WriteString(i.ID)
				}
			}
			if got.String() != c.want {
				t.Errorf("%s: the instances %q get calls, want %q", name, &got, c.want)
			}
		})
	}
}
