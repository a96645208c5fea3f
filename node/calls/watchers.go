package calls

import (
	"cmp"
	"context"
	"slices"

	"github.com/musterhq/muster/api"
)

type watch struct {
	name     string
	services []string
}

// AddWatch counts a watch of an application until remove is called. The services must be sorted.
// An empty list stands for all services.
func (m *Monitor) AddWatch(name string, services []string) (remove func()) {
	w := &watch{name: name, services: services}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.watches[w] = struct{}{}
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		delete(m.watches, w)
	}
}

// watchesOf counts this node's watches of a service, by the name of the application.
func (m *Monitor) watchesOf(service string) map[string]int {
	m.mu.Lock()
	defer m.mu.Unlock()
	counts := map[string]int{}
	for w := range m.watches {
		if _, found := slices.BinarySearch(w.services, service); found || len(w.services) == 0 {
			counts[w.name]++
		}
	}
	return counts
}

// Watchers returns the open watches of a service on all nodes.
func (m *Monitor) Watchers(ctx context.Context, service string) api.WatcherList {
	local := func() (map[string]int, error) { return m.watchesOf(service), nil }
	responses, missing := askAll(ctx, m, callWatchers, service, local)
	list := api.WatcherList{Watchers: []api.WatcherCount{}, MissingNodes: missing}
	for node, counts := range responses {
		for name, count := range counts {
			list.Watchers = append(list.Watchers, api.WatcherCount{Name: name, Count: count, Node: node})
		}
	}
	slices.SortFunc(list.Watchers, func(a, b api.WatcherCount) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Node, b.Node))
	})
	return list
}
