package cluster

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

// calm is enough for a sync to leave connections that hang, and to compare its next list.
const calm = 45 * time.Second

// model is three sites with a sync for each pair and direction, and what the test has registered.
type model struct {
	*world
	random *rand.Rand
	sites  []*site
	syncs  []*syncProcess
	own    map[*site]map[string]*modelInstance // by ID
}

type modelInstance struct{ unhealthy, inMaintenance bool }

// Instances come and go, links fail, and syncs stop. MUSTER_MODEL_ROUNDS makes the test longer.
func TestThreeSitesWithRandomFaults(t *testing.T) {
	random := testutil.NewRand(t)
	withSites(t, func(w *world, east, west *site) {
		m := newModel(w, random, east, west, w.newSite("north"))
		for range testutil.EnvNumber(t, "MUSTER_MODEL_ROUNDS", testutil.ShortOr[uint64](3, 15)) {
			for range 12 {
				m.changeSomething()
				time.Sleep(pick(random, 0, 0, time.Millisecond, time.Second, 12*time.Second))
			}

			// The links between the sites stay as they are.
			for _, p := range m.syncs {
				p.toLocal.set(up)
				p.startIfStopped()
			}
			time.Sleep(calm)
			m.wantNoCopyBesideAHealthyInstance()

			for _, p := range m.syncs {
				p.toRemote.set(up)
			}
			time.Sleep(calm)
			for _, s := range m.sites {
				s.wantCopies(0, m.expectedCopies(s))
				s.wantNoCopyOfACopyInHistory()
			}
		}
	})
}

func newModel(w *world, random *rand.Rand, sites ...*site) *model {
	m := &model{world: w, random: random, sites: sites, own: map[*site]map[string]*modelInstance{}}
	for _, to := range sites {
		m.own[to] = map[string]*modelInstance{}
		for _, from := range sites {
			if from != to {
				m.syncs = append(m.syncs, to.syncFrom(from, pick(random, "web", "*")))
			}
		}
	}
	return m
}

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func (m *model) changeSomething() {
	p := pick(m.random, m.syncs...)
	switch m.random.IntN(10) {
	case 0, 1:
		p.toRemote.set(pick(m.random, up, refusing, dropping))
	case 2:
		p.toLocal.set(pick(m.random, up, refusing, dropping))
	case 3:
		pick(m.random, p.kill, p.restart)()
	default:
		m.changeInstance(pick(m.random, m.sites...), pick(m.random, "a", "b"))
	}
}

func (m *model) changeInstance(s *site, id string) {
	i := m.own[s][id]
	if i == nil {
		s.register(id)
		m.own[s][id] = new(modelInstance)
		return
	}
	switch m.random.IntN(3) {
	case 0:
		s.setMaintenance(id, false) // Otherwise it would apply to the next registration.
		s.deregister(id)
		delete(m.own[s], id)
	case 1:
		i.inMaintenance = !i.inMaintenance
		s.setMaintenance(id, i.inMaintenance)
	case 2:
		i.unhealthy = !i.unhealthy
		s.report(id, map[bool]registry.Status{false: registry.Healthy, true: registry.Unhealthy}[i.unhealthy])
	}
}

// healthyAt returns the addresses of the healthy instances that run at a site.
func (m *model) healthyAt(s *site) (addresses []string) {
	for _, id := range slices.Sorted(maps.Keys(m.own[s])) {
		if i := m.own[s][id]; !i.unhealthy && !i.inMaintenance {
			addresses = append(addresses, s.instance(id).Address)
		}
	}
	return addresses
}

func (m *model) expectedCopies(at *site) string {
	if len(m.healthyAt(at)) > 0 {
		return ""
	}
	var addresses []string
	for _, s := range m.sites {
		addresses = append(addresses, m.healthyAt(s)...)
	}
	slices.Sort(addresses)
	return strings.Join(addresses, " ")
}

func (m *model) wantNoCopyBesideAHealthyInstance() {
	m.Helper()
	for _, s := range m.sites {
		if len(m.healthyAt(s)) > 0 {
			s.wantCopies(0, "")
		}
	}
}

// wantNoCopyOfACopyInHistory also finds one that has existed only for a moment.
func (s *site) wantNoCopyOfACopyInHistory() {
	s.Helper()
	list, err := apiclient.Do(s.Context(), s.client, apiclient.GetTransitions(apiclient.TransitionQuery{}))
	s.must(nil, err)
	for _, t := range list.Body.Transitions {
		if t.Instance == nil {
			continue
		}
		_, runsAt, _ := strings.Cut(t.Instance.Address, ".")
		if from := sitecopy.Site(t.Instance.ID); from != "" && from != runsAt {
			s.Fatalf("%s has copied %s from %s\n%s", s.name, t.Instance.Address, from, &s.log)
		}
	}
}
