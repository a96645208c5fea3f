package server

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

// The response to a batch has all instances that were changed, so it can be much larger than the request.
func TestFollowerReturnsLargeResults(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		const instances, batch = 100, 20
		_, followers := leaderOf(t, network.startCluster())
		metadata := map[string]string{}
		for k := range 60 {
			metadata[fmt.Sprint("key", k)] = strings.Repeat("x", 1000)
		}
		var registrations, reports []operation.Operation
		for k := range instances {
			i := registry.Instance{
				Service: "payments", ID: fmt.Sprint("p", k), Address: "10.0.0.7", Port: 8080, Metadata: metadata,
			}
			registrations = append(registrations, operation.Register{Instance: i.Normalize()})
			reports = append(reports, operation.ReportHealth{
				Service: i.Service, ID: i.ID, Report: registry.Report{Status: registry.Unhealthy},
			})
		}
		submit := func(ops []operation.Operation) node.WriteResult {
			outcome, err := followers[0].node.Write(t.Context(), node.Caller{}, node.WriteRequest{Operations: ops})
			if err != nil {
				t.Fatal(err)
			}
			return outcome
		}
		for ops := range slices.Chunk(registrations, batch) {
			submit(ops)
		}
		if outcome := submit(reports); len(outcome.Results) != instances {
			t.Errorf("%d results, want %d", len(outcome.Results), instances)
		}
	})
}

func TestHistoryNamesClientsOfFollowers(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		leader, followers := leaderOf(t, network.startCluster())
		i := registry.Instance{Service: "payments", ID: "p1", Address: "10.0.0.7", Port: 8080}
		w := fsm.Write{
			By:         codec.Client{Address: "10.0.0.9", UserAgent: "deploy"},
			Operations: []operation.Operation{operation.Register{Instance: i.Normalize()}},
		}
		testutil.Eventually(t, testTimeout, func() error {
			_, err := (RaftLog{followers[0].member}).Propose(t.Context(), w)
			return err
		})
		transitions := leader.machine.History("payments", "p1", leader.machine.Catalog().State().Index())
		if len(transitions) != 1 || transitions[0].By == nil || *transitions[0].By != w.By {
			t.Errorf("the history of the leader is %+v, want one transition by %+v", transitions, w.By)
		}
	})
}
