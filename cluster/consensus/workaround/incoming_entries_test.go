package workaround

import "testing"

func TestEntriesAfterASnapshotCanBeSentAgain(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		n, leader := w.start(n1, withoutElections), w.peer(n2)
		leader.mustSendSnapshot(2, position{2, 8})
		leader.mustAppend(2, position{2, 8}, 8, commands(2, 9, 9)...) // The response is lost.
		leader.mustAppend(2, position{2, 8}, 8, commands(2, 9, 10)...)
		leader.mustAppend(2, position{2, 8}, 10)
		leader.mustAppend(2, position{2, 5}, 11, commands(2, 6, 11)...) // A new leader may begin even earlier.
		n.wantState(t, "snapshot", "2/9", "2/10", "2/11")
		if leader.append(1, position{2, 8}, 11) || leader.append(2, position{2, 12}, 12) {
			t.Error("a request of an old term, or after an unknown entry, was accepted")
		}
	})
}

func TestFollowerAppliesOnlyEntriesThatTheLeaderHasConfirmed(t *testing.T) {
	simulate(t, func(t *testing.T, w testNetwork) {
		n, old, leader := w.start(n1, withoutElections), w.peer(n2), w.peer(n3)
		old.mustAppend(2, position{1, 1}, 1, commands(2, 2, 3)...)
		leader.mustAppend(3, position{2, 2}, 3) // It has committed another entry 3.
		n.wantState(t, "2/2")
		leader.mustAppend(3, position{2, 2}, 3, commands(3, 3, 3)...)
		n.wantState(t, "2/2", "3/3")
	})
}
