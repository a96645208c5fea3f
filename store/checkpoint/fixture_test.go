package checkpoint

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"go.etcd.io/bbolt"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store"
	"github.com/musterhq/muster/store/catalog"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
	"github.com/musterhq/muster/store/table"
)

func stateOf(r *catalog.State) store.State {
	s := store.NewState()
	s.ClusterID, s.Index, s.Term, s.Registry = "01J0CLUSTER", r.Index(), 3+r.Index()/10, r
	return s
}

// recordsFrom returns an empty table whose first record gets a number.
func recordsFrom(number uint64) (r store.IdempotencyRecords) {
	r.Ring, _ = r.SkipTo(numberKey(number), 1)
	return r
}

func numberKey(number uint64) []byte { return table.AppendNumber(nil, number) }

// put writes a value with its checksum.
func put(bucket *bbolt.Bucket, key, value []byte) error {
	return bucket.Put(key, codec.AppendChecksummed(nil, value))
}

// with returns the state at the next index with other parts.
func with(
	s store.State, restore store.RestoreStaging, idempotency store.IdempotencyRecords, transitions history.History,
) store.State {
	txn := s.Registry.Txn()
	txn.SetIndex(s.Index + 1)
	next := stateOf(txn.Commit())
	store.Set(&next, restore)
	store.Set(&next, idempotency)
	store.Set(&next, transitions)
	return next
}

// changeState applies n random operations, each at an index of its own. The same seed gives the same operations.
func changeState(s store.State, random *rand.Rand, n int) store.State {
	services := []string{"a", "a.b", "a:1", "b/c", "payments"}
	txn := s.Registry.Txn()
	for index := s.Index + 1; index <= s.Index+uint64(n); index++ {
		service, id := services[random.IntN(len(services))],
			fmt.Sprintf("%s-%03d", services[random.IntN(2)], random.IntN(60))
		txn.SetTime(registry.Time(index).Time())
		if _, err := txn.Apply(index, randomOperation(random, service, id)); err != nil {
			txn.SetIndex(index) // The instance does not exist.
		}
	}
	return stateOf(txn.Commit())
}

func randomOperation(random *rand.Rand, service, id string) operation.Operation {
	switch random.IntN(6) {
	case 0, 1:
		return operation.Deregister{Service: service, ID: id}
	case 2:
		report := registry.Report{Status: registry.Unhealthy, Output: "timed out"}
		return operation.ReportHealth{Service: service, ID: id, Report: report}
	case 3:
		maintenance := registry.Maintenance{Enabled: true, Reason: "deploy"}
		return operation.SetMaintenance{Service: service, ID: id, Maintenance: maintenance}
	default:
		return operation.Register{Instance: registry.Instance{
			Service: service, ID: id, Address: "10.0.0.7", Port: 1 + random.IntN(65_535), Weight: 100,
			Metadata: map[string]string{"padding": strings.Repeat("x", random.IntN(900))}, Status: registry.Healthy,
		}}
	}
}

// newState returns a state with n instances, ten in each service.
func newState(n int) store.State {
	txn := catalog.NewState().Txn()
	for k := range n {
		txn.Restore(&registry.Instance{
			Service: fmt.Sprintf("service-%05d", k/10), ID: fmt.Sprintf("10.0.%d.%d:8080", k/250%250, k%250),
			Address: "10.0.0.7", Port: 8080, Zone: "eu-1a", Weight: 100, Tags: []string{"v2", "canary"},
			Metadata: map[string]string{"version": "2.3.1", "team": "billing"},
			Checks: []registry.Check{{
				Name: "http", Type: registry.CheckHTTP, Path: "/health", Interval: 1e10, Timeout: 2e9, Rise: 1, Fall: 3,
				Status: registry.Healthy, Output: "200 OK",
			}},
			Status: registry.Healthy, CreateIndex: uint64(k + 1), ModifyIndex: uint64(k + 1),
			Incarnation: uint64(k + 1),
		})
	}
	txn.SetIndex(uint64(n))
	return stateOf(txn.Commit())
}

func requireState(t testing.TB, got, want store.State) {
	t.Helper()
	content := func(s store.State) map[string]string {
		m := map[string]string{"": fmt.Sprint(s.ClusterID, s.Index, s.Term, s.Hash(), s.Commands,
			s.Restore().ID(), len(s.Restore().Chunks()), s.Restore().LastResult(), s.Idempotency().Next(),
			s.History().Next())}
		for service := range s.Registry.Services() {
			m[service.Name()] = fmt.Sprint(service.Index(), service.ChangedAt())
			for i := range service.Instances() {
				m[service.Name()+"\x00"+i.ID] = string(codec.AppendInstance(nil, i))
			}
		}
		return m
	}
	if want, got := content(want), content(got); !maps.Equal(want, got) {
		t.Fatalf("state (-want +got):\n%s", cmp.Diff(want, got))
	}
}

func addRecords(r store.IdempotencyRecords, n int) store.IdempotencyRecords {
	for range n {
		r = r.Add(newRecord(fmt.Sprint("k", r.Next())))
	}
	return r
}

func newRecord(key string) *store.IdempotencyRecord {
	return &store.IdempotencyRecord{Key: key, Index: 7, Effects: []store.Effect{{Created: true, Changed: true}, {}}}
}

func recordKeys(r store.IdempotencyRecords) (keys []string) {
	for number, record := range r.Since(0) {
		keys = append(keys, fmt.Sprint(number, " ", record.Key))
	}
	return keys
}

func newTransition(n uint64) *history.Transition {
	return &history.Transition{
		Service: "orders", Index: n, Term: n / 10, Time: int64(n),
		ID:    fmt.Sprint("i", n),
		To:    history.ConditionHealthy,
		Cause: &history.Cause{Code: history.CauseRegistered},
	}
}

// changeHistory adds and removes random transitions.
func changeHistory(t *rapid.T, h history.History) history.History {
	for range rapid.IntRange(0, 600).Draw(t, "transitions") {
		h = h.Add(newTransition(h.Next()))
	}
	for range rapid.IntRange(0, 50).Draw(t, "removed") {
		for number := range h.Since(h.First() + uint64(rapid.IntRange(0, 700).Draw(t, "number"))) {
			if number < h.Next()-1 {
				h = h.Remove(number)
			}
			break
		}
	}
	return h
}
