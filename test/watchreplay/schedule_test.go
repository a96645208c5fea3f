package watchreplay

import (
	"cmp"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node/watch"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// The number of schedules is MUSTER_WATCH_REPLAYS.
func TestWatcherHasTheStateOfTheLogAtEachID(t *testing.T) {
	defaultChecks := uint64(200)
	if testing.Short() {
		defaultChecks = 50
	}
	if err := flag.Set("rapid.checks",
		fmt.Sprint(testutil.EnvNumber(t, "MUSTER_WATCH_REPLAYS", defaultChecks))); err != nil {
		t.Fatal(err)
	}
	rapid.Check(t, func(t *rapid.T) {
		dir, err := os.MkdirTemp("", "watchreplay")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = os.RemoveAll(dir) }()
		s := newSchedule(t, dir)
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			s.step(t)
		}
		s.finish(t)
	})
}

// schedule is a cluster with its watchers.
type schedule struct {
	log      *commitLog
	nodes    []*node
	watchers []*watcher
	backups  [][]byte
}

func newSchedule(t *rapid.T, dir string) *schedule {
	s := &schedule{log: newCommitLog()}
	for n := range 3 {
		s.nodes = append(s.nodes, newNode(s.log, dir, fmt.Sprint(n)))
	}
	for range rapid.IntRange(1, 2).Draw(t, "selections") {
		selection := drawSelection(t)
		for range rapid.IntRange(1, 3).Draw(t, "watchers") { // Watchers with the same selection share encoded events.
			s.watchers = append(s.watchers,
				&watcher{log: s.log, selection: selection, buffered: rapid.Bool().Draw(t, "buffered")})
		}
	}
	return s
}

// finish checks that all watchers reach the end of the log, most of them on the same node.
func (s *schedule) finish(t *rapid.T) {
	for _, n := range s.nodes {
		n.apply(len(s.log.entries))
	}
	for _, w := range s.watchers {
		if rapid.IntRange(0, 3).Draw(t, "keep connection") > 0 {
			w.disconnect()
		}
		if w.node == nil {
			w.connect(s.nodes[0])
		}
		w.readBookmark(t)
	}
}

func (s *schedule) step(t *rapid.T) {
	n := s.nodes[rapid.IntRange(0, len(s.nodes)-1).Draw(t, "node")]
	w := s.watchers[rapid.IntRange(0, len(s.watchers)-1).Draw(t, "watcher")]
	switch step := rapid.IntRange(0, 39).Draw(t, "step"); {
	case step < 10:
		s.log.gap = rapid.Uint64Range(0, 2).Draw(t, "gap")
		s.log.write(drawOperations(t, s.log.state())...)
	case step < 12:
		s.deleteService(t, rapid.SampledFrom(services).Draw(t, "service"))
	case step < 18:
		n.apply(rapid.SampledFrom([]int{1, 3, 1000}).Draw(t, "entries"))
	case step < 28:
		if w.node == nil {
			w.connect(n)
		}
		w.read(t, rapid.SampledFrom([]int{-1, -1, 0, 1, 2, 3}).Draw(t, "events"))
	case step < 30:
		w.readBookmark(t)
	case step < 31:
		w.disconnect()
	case step < 32:
		s.exceedHistory(rapid.SampledFrom(services).Draw(t, "service"))
	default:
		s.disrupt(t, n, w)
	}
}

// disrupt makes a node or a watcher lose the connection to its history.
func (s *schedule) disrupt(t *rapid.T, n *node, w *watcher) {
	latest := slices.MaxFunc(s.nodes, func(a, b *node) int { return cmp.Compare(a.state().Index(), b.state().Index()) })
	switch rapid.IntRange(0, 7).Draw(t, "disruption") {
	case 0, 1:
		if rapid.IntRange(0, 2).Draw(t, "save") > 0 {
			n.saveCheckpoint(t)
		}
		s.disconnectAll(n)
		n.restart(t, rapid.IntRange(0, 3).Draw(t, "repeated entries"))
	case 2, 3:
		if latest != n {
			n.installSnapshot(t, latest)
		}
	case 4:
		if latest != n {
			s.disconnectAll(n)
			n.replace(t, latest)
		}
	case 5:
		s.backups = append(s.backups, s.log.backup(t))
	case 6:
		if len(s.backups) > 0 {
			s.log.restore(t, s.backups[rapid.IntRange(0, len(s.backups)-1).Draw(t, "backup")])
		}
	case 7:
		w.switchHistory()
	}
}

// disconnectAll disconnects all watchers of a node.
func (s *schedule) disconnectAll(n *node) {
	for _, w := range s.watchers {
		if w.node == n {
			w.disconnect()
		}
	}
}

// deleteService removes all instances of a service. Sometimes it registers another instance immediately.
func (s *schedule) deleteService(t *rapid.T, name string) {
	service := s.log.state().Service(name)
	if service == nil {
		return
	}
	var operations []operation.Operation
	for i := range service.Instances() {
		operations = append(operations, operation.Deregister{Service: name, ID: i.ID})
	}
	s.log.write(operations...)
	if rapid.Bool().Draw(t, "register again") {
		s.log.write(drawRegistration(t, name, "5"))
	}
}

// exceedHistory changes an instance more often than the history of a service can hold.
func (s *schedule) exceedHistory(service string) {
	for n := range 80 {
		i := registry.Instance{Service: service, ID: "1", Address: "10.0.0.7", Port: 80 + n%2}
		s.log.write(operation.Register{Instance: i.Normalize()})
	}
}

var services = []string{"a", "ab", "b", "c"}

// drawOperations returns the operations of one log entry. They affect few instances, so that they often conflict.
// Several operations are all valid, because one invalid operation would reject the entry.
func drawOperations(t *rapid.T, state *catalog.State) (operations []operation.Operation) {
	type target struct{ service, id string }
	byTarget := map[target]operation.Operation{}
	for range rapid.SampledFrom([]int{1, 1, 1, 2, 5}).Draw(t, "operations") {
		at := target{rapid.SampledFrom(services).Draw(t, "service"), fmt.Sprint(rapid.IntRange(1, 4).Draw(t, "id"))}
		byTarget[at] = drawOperation(t, at.service, at.id)
	}
	for _, at := range slices.SortedFunc(maps.Keys(byTarget), func(a, b target) int {
		return cmp.Or(cmp.Compare(a.service, b.service), cmp.Compare(a.id, b.id))
	}) {
		_, err := state.Instance(at.service, at.id)
		if _, registers := byTarget[at].(operation.Register); registers || err == nil || len(byTarget) == 1 {
			operations = append(operations, byTarget[at])
		}
	}
	return operations
}

func drawOperation(t *rapid.T, service, id string) operation.Operation {
	switch rapid.IntRange(0, 7).Draw(t, "operation") {
	case 0, 1, 2:
		return operation.Deregister{Service: service, ID: id}
	case 3:
		return operation.ReportHealth{Service: service, ID: id, Report: registry.Report{
			Status: rapid.SampledFrom([]registry.Status{registry.Healthy, registry.Unhealthy}).Draw(t, "status"),
			Output: rapid.SampledFrom([]string{"", "fine"}).Draw(t, "output"),
		}}
	case 4:
		maintenance := registry.Maintenance{Enabled: rapid.Bool().Draw(t, "enabled")}
		return operation.SetMaintenance{Service: service, ID: id, Maintenance: maintenance}
	default:
		return drawRegistration(t, service, id)
	}
}

func drawRegistration(t *rapid.T, service, id string) operation.Register {
	i := registry.Instance{Service: service, ID: id, Address: "10.0.0.7", Port: rapid.IntRange(80, 82).Draw(t, "port")}
	i.Tags = rapid.SampledFrom([][]string{nil, {"t"}, {"t", "u"}}).Draw(t, "tags")
	i.Zone = rapid.SampledFrom([]string{"", "z"}).Draw(t, "zone")
	return operation.Register{Instance: i.Normalize()}
}

func drawSelection(t *rapid.T) watch.Selection {
	s := watch.Selection{All: rapid.IntRange(0, 2).Draw(t, "all") == 0}
	if !s.All {
		s.Services = rapid.SliceOfN(rapid.SampledFrom(services), 1, 3).Draw(t, "services")
		if rapid.Bool().Draw(t, "many") { // A watch of many services finds the changed ones in another way.
			s.Services = append(s.Services, strings.Split("x0 x1 x2 x3 x4 x5 x6 x7 x8 x9", " ")...)
		}
	}
	s.Query.Status = rapid.SampledFrom([]registry.Status{
		registry.StatusAny, registry.StatusAny, registry.Healthy, registry.Unhealthy,
	}).Draw(t, "status")
	switch rapid.IntRange(0, 5).Draw(t, "query") {
	case 0:
		s.Query.Tags = []string{"t"}
	case 1:
		s.Query.Zone = "z"
	case 2:
		filter, err := registry.CompileFilter("port == 80")
		if err != nil {
			t.Fatal(err)
		}
		s.Query.Filter = filter
	}
	return s
}
