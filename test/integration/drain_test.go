package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

func TestDrainNamesWhatHasNotConfirmed(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	leader := c.Leader()
	others := c.Others(leader)
	for n := range 7 {
		register(t, leader.HTTP, "payments", fmt.Sprint("p", n))
	}
	watchers := testutil.NewWatchers(t)
	for i := range 30 {
		watchers.Start(c.Nodes[i%3].HTTP, "payments", fmt.Sprint("w", i), 0)
	}
	slow := watchers.Start(leader.HTTP, "payments", "slow", 0)
	drain := func(node *testcluster.Process, id string, timeout time.Duration, want ...string) {
		t.Helper()
		result := mustCall(t, node.HTTP, apiclient.Deregister("payments", id, timeout)).Body.DrainResult
		if result == nil {
			t.Fatalf("drain of %s through %s: no result", id, node.Name)
		}
		if !sameUnconfirmed(result.Unconfirmed, want...) {
			t.Errorf("drain of %s through %s: got %+v, want %q unconfirmed", id, node.Name, result, want)
		}
	}
	for i, p := range c.Nodes {
		drain(p, fmt.Sprint("p", i), 20*time.Second)
	}
	slow.Freeze()
	drain(others[0], "p3", 3*time.Second, "slow")
	others[0].Pause()
	drain(leader, "p4", 3*time.Second, "slow", "node:"+others[0].Name)
	others[0].Resume()
	others[1].Kill()
	drain(leader, "p5", 3*time.Second, "slow", "node:"+others[1].Name)

	// A node that has restarted does not know yet which watches have moved away from it.
	others[1].Start()
	c.AwaitReady()
	output := mustMuster(t, "deregister", "payments", "p6", "--drain", "1s", "--addr", leader.HTTP)
	if !strings.Contains(output, "\n  slow\n") || !strings.Contains(output, "\n  node:"+others[1].Name+"\n") {
		t.Errorf("the command prints, want the slow client and the missing node\n%s", output)
	}
}

func TestDrainWaitsForConsumersOfTheSDK(t *testing.T) {
	t.Parallel()
	c := testcluster.StartProcesses(t, 3)
	provider := newClient(t, client.Config{}, c.Nodes...)
	var registrations []*client.Registration
	for n := range 4 {
		r, err := provider.Register(t.Context(), instance("payments", fmt.Sprint("p", n)))
		if err != nil {
			t.Fatal(err)
		}
		registrations = append(registrations, r)
	}
	leader := c.Leader()
	k := newClient(t, client.Config{Name: "caller"}, c.Others(leader)[0])
	caller := startWatch(t, k, "caller", "payments")
	waitForWatches(t, []*watch{caller}, "p0", "p1", "p2", "p3")
	drain := func(n int, timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		return registrations[n].Drain(ctx)
	}
	for n := range 2 {
		if err := drain(n, 30*time.Second); err != nil {
			t.Fatal(err)
		}
		found, err := k.Discover(t.Context(), "payments")
		gone := func(i registry.Instance) bool { return i.ID == fmt.Sprint("p", n) }
		if err != nil || slices.ContainsFunc(found, gone) || slices.Contains(caller.known(), fmt.Sprint("p", n)) {
			t.Errorf("p%d is drained, but the caller discovers %v and its consumer knows %v, error %v", n, found,
				caller.known(), err)
		}
	}

	caller.mu.Lock() // The consumer handles no further change.
	defer caller.mu.Unlock()
	err := drain(2, 4*time.Second)
	d, ok := errors.AsType[*client.DrainError](err)
	if !ok || d.Index == 0 || !sameUnconfirmed(d.Unconfirmed, "caller") {
		t.Errorf("drain with a consumer that does not continue: %v", err)
	}

	result := make(chan error, 1)
	go func() { result <- drain(3, 10*time.Second) }()
	waitFor(t, func(context.Context) error {
		if status := instanceStatus(t, c.Others(leader)[0].HTTP, "payments", "p3"); status != "" {
			return errors.New("p3 is still registered")
		}
		return nil
	})
	leader.Kill()
	err = <-result
	if d, ok = errors.AsType[*client.DrainError](err); !ok || d.Err != nil || d.Index == 0 || len(d.Unconfirmed) == 0 {
		t.Errorf("drain during which the leader was killed: %v, want a DrainError with an index and "+
			"unconfirmed clients", err)
	}
}

// sameUnconfirmed reports whether a drain names the expected clients and nodes. After a timeout, it may also name nodes
// that responded too late because the machine is busy.
func sameUnconfirmed(got []string, want ...string) bool {
	late := func(name string) bool {
		return len(want) > 0 && strings.HasPrefix(name, "node:") && !slices.Contains(want, name)
	}
	return slices.Equal(slices.DeleteFunc(slices.Clone(got), late), want)
}
