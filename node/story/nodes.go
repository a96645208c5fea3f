package story

import (
	"slices"

	"github.com/musterhq/muster/api"
)

// nodeEvents tells when nodes have started, which explains a gap in the history. The other events of
// the cluster are for 'muster cluster events'.
func nodeEvents(cluster []api.ClusterEvent) (events []event) {
	starts := slices.DeleteFunc(slices.Clone(cluster), func(e api.ClusterEvent) bool {
		return e.Type != api.EventStarted
	})
	for len(starts) > 0 {
		together := startedTogether(starts)
		starts = starts[len(together):]
		events = append(events, event{
			kind:     api.KindNodes,
			begin:    together[0].Time,
			end:      together[len(together)-1].Time,
			sentence: func() string { return describeStarts(together) },
		})
	}
	return events
}

// startedTogether returns the first start, and those of other nodes that follow it closely.
func startedTogether(starts []api.ClusterEvent) []api.ClusterEvent {
	first := starts[0]
	isIncluded := map[string]bool{}
	for n, start := range starts {
		isSimilar := start.Cause == first.Cause && start.Time.Sub(first.Time) <= maxGap
		if !isSimilar || isIncluded[start.Node] {
			return starts[:n]
		}
		isIncluded[start.Node] = true
	}
	return starts
}

func describeStarts(starts []api.ClusterEvent) string {
	var names []string
	for _, start := range starts {
		names = append(names, start.Node)
	}
	slices.Sort(names)

	text := "Muster started on " + wordList(names)
	if starts[0].Cause == api.CauseAfterCrash {
		text += " after a crash"
	}
	return text
}
