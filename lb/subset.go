package lb

import (
	"cmp"
	"slices"

	"github.com/musterhq/muster/internal/rendezvous"
)

// subset returns the size endpoints with the highest scores for a client.
func subset(endpoints []*endpoint, size int, clientID string) []*endpoint {
	if size <= 0 || len(endpoints) <= size {
		return endpoints
	}
	client := rendezvous.Hash(clientID)
	score := func(e *endpoint) uint64 { return rendezvous.Score(client, rendezvous.Hash(e.id)) }
	slices.SortFunc(endpoints, func(a, b *endpoint) int {
		return cmp.Or(cmp.Compare(score(b), score(a)), cmp.Compare(a.id, b.id))
	})
	return endpoints[:size]
}
