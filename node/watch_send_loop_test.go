package node_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/watch"
)

func TestWatchCreatesItsEventsAfterItHasWaitedInTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		request := node.WatchRequest{All: true}
		w, err := c.leader.Node.Watch(t.Context(), node.Caller{}, request)
		if err != nil {
			t.Fatal(err)
		}
		defer w.Close()

		var sent []uint64 // the last index of each call of send
		send := func(events ...watch.Event) error {
			sent = append(sent, events[len(events)-1].ID)
			return nil
		}
		turn := make(chan struct{})
		go w.Run(t.Context(), send, func() { <-turn }) //nolint:errcheck // ends with the test
		synctest.Wait()
		sent = nil // the snapshot

		for _, id := range []string{"wakes-the-watch", "while-it-waits"} {
			write(t, c.leader, 0, registration(id))
			synctest.Wait()
		}
		close(turn)
		synctest.Wait()

		if want := []uint64{c.leader.Node.Applied()}; !slices.Equal(sent, want) {
			t.Errorf("the watch has sent the indexes %v, want both changes together at %v", sent, want)
		}
	})
}
