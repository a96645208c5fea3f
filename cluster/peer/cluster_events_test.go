package peer

import (
	"testing"

	"github.com/musterhq/muster/api"
)

func TestOnlyTheLatestEventsAreKept(t *testing.T) {
	var l eventLog
	for term := range uint64(2 * maxEvents) {
		l.add(Entry{}, api.ClusterEvent{Term: term})
	}
	if len(l.all) != maxEvents || l.all[0].Term != maxEvents {
		t.Errorf("%d events are kept, from number %d, want the last %d", len(l.all), l.all[0].Term, maxEvents)
	}
}
