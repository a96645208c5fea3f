package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

func TestIsolatedLeaderReportsThatItIsOutdated(t *testing.T) {
	t.Parallel()
	c := testcluster.StartNodes(t, 3, nil)
	leader := c.Leader()
	node, others := c.URL(leader), []int{(leader + 1) % 3, (leader + 2) % 3}
	register(t, node, "payments", "before")
	c.Network.Isolate(c.Nodes[leader].PeerAddr(), c.Nodes[others[0]].PeerAddr(), c.Nodes[others[1]].PeerAddr())
	retry(t, c.URL(others[0]), apiclient.Register(instance("payments", "meanwhile")))

	fresh := apiclient.Discover("payments", apiclient.Query{MaxStale: time.Second})
	waitFor(t, func(ctx context.Context) error {
		response, err := call(ctx, node, fresh)
		if err == nil {
			return errors.New("the isolated leader returns data with an age of " + response.Age.String())
		}
		return nil
	})
	_, err := call(t.Context(), node, fresh)
	requireCode(t, err, api.CodeTooStale)
	_, err = call(t.Context(), node, apiclient.Discover("payments", apiclient.Query{Linearizable: true}))
	requireCode(t, err, api.CodeNoLeader)
	_, err = call(t.Context(), node, apiclient.Register(instance("payments", "isolated")))
	requireCode(t, err, api.CodeNoLeader)

	c.Network.Heal()
	requireInstances(t, node, []string{"before", "meanwhile"})
}

// A node that gets no new writes does not know new instances. If it kept its share of the checks, they would not run.
func TestNewInstancesAreCheckedWhileANodeIsCutOffFromTheLeader(t *testing.T) {
	t.Parallel()
	c := testcluster.StartNodes(t, 3, testcluster.WithStableLeader)
	leader := c.Leader()
	cutOff := (leader + 1) % 3
	c.Network.Isolate(c.Nodes[cutOff].PeerAddr(), c.Nodes[leader].PeerAddr())
	waitFor(t, func(context.Context) error {
		if err := c.Nodes[cutOff].Node().MissesWrites(); !errors.Is(err, fault.ErrNotReady) {
			return fmt.Errorf("the node has not noticed that it is cut off: %w", err)
		}
		return nil
	})
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	port, err := strconv.Atoi(server.URL[strings.LastIndexByte(server.URL, ':')+1:])
	if err != nil {
		t.Fatal(err)
	}
	var ids []string
	for n := range 30 {
		i := instance("checked", fmt.Sprintf("i%02d", n))
		i.Address, i.Port = "127.0.0.1", port
		i.Checks = []registry.Check{{Type: "tcp", Interval: registry.Duration(time.Second)}}
		mustCall(t, c.URL(cutOff), apiclient.Register(i))
		ids = append(ids, i.ID)
	}
	waitFor(t, func(context.Context) error {
		if healthy := discover(t, c.URL(leader), "checked", 0); !slices.Equal(healthy, ids) {
			return fmt.Errorf("only %v are healthy", healthy)
		}
		return nil
	})
}
