package lb

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/internal/rendezvous"
	"github.com/musterhq/muster/registry"
)

// rank sorts endpoints by their scores for a client, the highest first.
func rank(endpoints []*endpoint, clientID string) {
	client := rendezvous.Hash(clientID)
	score := func(e *endpoint) uint64 { return rendezvous.Score(client, rendezvous.Hash(e.id)) }
	slices.SortFunc(endpoints, func(a, b *endpoint) int {
		return cmp.Or(cmp.Compare(score(b), score(a)), cmp.Compare(a.id, b.id))
	})
}

// subset returns the best ranked endpoints that match a filter, which can be nil, sorted by ID. They become members.
// The caller must hold s.mu.
func (s *session) subset(filter *registry.Filter) (list []*endpoint) {
	size := cmp.Or(s.options.subsetSize, len(s.healthy))
	for _, e := range s.healthy {
		if len(list) < size && (filter == nil || filter.Match(e.instance.Load())) {
			list = append(list, e)
		}
	}
	slices.SortFunc(list, func(a, b *endpoint) int { return cmp.Compare(a.id, b.id) })
	for _, e := range list {
		if !e.member {
			e.member, s.members = true, append(s.members, e)
			s.wakeMaintenance() // Its ejection may end before the next deadline.
		}
	}
	return list
}
