package fsm

import (
	"bytes"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
	"github.com/musterhq/muster/store/history"
)

// historyLines returns the history of an instance, one line for each transition, the newest first.
func historyLines(m *Machine, service, id string) (lines []string) {
	for _, t := range m.History(service, id, m.Catalog().State().Index()) {
		period := ""
		if t.Cause.Period != 0 {
			period = fmt.Sprint(t.Cause.Period, " since ", t.Cause.Since)
		}
		words := []string{
			fmt.Sprintf("%d at %ds, term %d: %s to %s", t.Index, t.Time/1e9, t.Term, t.From, t.To),
			t.Cause.Code.String(), t.Cause.Check, t.Cause.Host, t.Cause.Text, period, strings.Join(t.Cause.SeenBy, "+"),
		}
		words = slices.DeleteFunc(words, func(word string) bool { return word == "" })
		lines = append(lines, strings.Join(words, ", "))
	}
	return lines
}

func reportOp(id, check string, status registry.Status, output string) operation.ReportHealth {
	return operation.ReportHealth{
		Service: "orders",
		ID:      id,
		Check:   check,
		Report:  registry.Report{Status: status, Output: output},
	}
}

func maintainOp(id string, enabled bool, reason string) operation.SetMaintenance {
	return operation.SetMaintenance{
		Service:     "orders",
		ID:          id,
		Maintenance: registry.Maintenance{Enabled: enabled, Reason: reason},
	}
}

func TestHistoryOfAnInstance(t *testing.T) {
	m := newMachine()
	register := registerOp("orders", "i1", "1")
	register.Instance.Lease = &registry.Lease{TTL: 3e9}
	register.Instance.Checks = []registry.Check{{Name: "http", Type: registry.CheckHTTP}}
	lease := func(index uint64) operation.LeaseName {
		return operation.LeaseName{Service: "orders", ID: "i1", Index: index}
	}
	late := operation.Cause{Period: 3e9, Since: operation.SinceElection, SeenBy: []string{"n1", "n2"}}
	for n, op := range []operation.Operation{
		register, // 1
		reportOp("i1", "http", registry.Healthy, "200 OK"),
		reportOp("i1", "http", registry.Healthy, "200 fine"), // not a transition
		register,                         // nor here, but the lease begins again
		maintainOp("i1", true, "deploy"), // 5
		reportOp("i1", "", registry.Unhealthy, "going down"), // out of sight
		maintainOp("i1", false, ""),
		reportOp("i1", "", registry.Healthy, ""),
		operation.ExpireLease{LeaseName: lease(1), Cause: late}, // another lease
		operation.ExpireLease{LeaseName: lease(4), Cause: late}, // 10
		operation.ReviveLease{LeaseName: lease(4), Cause: operation.Cause{SeenBy: []string{"n3"}}},
		operation.ExpireLease{LeaseName: lease(11), Cause: late},
		operation.DeregisterExpired{LeaseName: lease(11)},
		registerOp("orders", "i1", "2"),
		operation.Deregister{Service: "orders", ID: "i1"}, // 15
	} {
		if r := mustApply(t, m, entryOf(uint64(n+1), writeOf(op)))[0]; r.err != nil {
			t.Fatal(n, r.err)
		}
	}
	want := []string{
		"15 at 15s, term 1: healthy to absent, deregistered",
		"14 at 14s, term 1: absent to healthy, registered",
		"13 at 13s, term 1: unhealthy to absent, lease_reaped",
		"12 at 12s, term 1: healthy to unhealthy, lease_expired, 3s since election, n1+n2",
		"11 at 11s, term 1: unhealthy to healthy, lease_revived, n3",
		"10 at 10s, term 1: healthy to unhealthy, lease_expired, 3s since election, n1+n2",
		"8 at 8s, term 1: unhealthy to healthy, reported",
		"7 at 7s, term 1: maintenance to unhealthy, maintenance",
		"5 at 5s, term 1: healthy to maintenance, maintenance, deploy",
		"2 at 2s, term 1: unknown to healthy, reported, http, 200 OK",
		"1 at 1s, term 1: absent to unknown, registered",
	}
	if diff := cmp.Diff(want, historyLines(m, "orders", "i1")); diff != "" {
		t.Errorf("the history (-want +got):\n%s", diff)
	}
	if n := len(m.History("orders", "i1", 10)); n != 6 {
		t.Errorf("up to index 10 it tells of %d transitions; want 6", n)
	}
	if lines := historyLines(m, "orders", "i2"); lines != nil {
		t.Errorf("of an instance that never was it tells %v; want nothing", lines)
	}
	wantConsistent(t, m)
}

func TestOutputIsTruncatedBetweenCharacters(t *testing.T) {
	m := newMachine()
	mustApply(t, m, entryOf(1, writeOf(registerOp("orders", "i1", "1"))))
	mustApply(t, m, entryOf(2, writeOf(reportOp("i1", "", registry.Unhealthy, "x"+strings.Repeat("é", 500)))))
	text := m.History("orders", "i1", 2)[0].Cause.Text
	if want := "x" + strings.Repeat("é", (history.MaxTextBytes-1)/2); text != want {
		t.Errorf("%d bytes: %q; want the whole characters within the limit", len(text), text)
	}
}

// flip makes the instance healthy at odd indexes and unhealthy at even ones.
func flip(id string, index uint64) Write {
	status := []registry.Status{registry.Unhealthy, registry.Healthy}[index%2]
	return writeOf(reportOp(id, "", status, ""))
}

func TestFlappingInstanceKeepsHistoryOfOthers(t *testing.T) {
	m := newMachine()
	mustApply(t,
		m, entryOf(1, writeOf(registerOp("orders", "quiet", "1")), writeOf(registerOp("orders", "restless", "1"))))
	const last = 3 * history.MaxTransitionsPerInstance
	for index := uint64(2); index <= last; index++ {
		mustApply(t, m, entryOf(index, flip("restless", index)))
	}
	kept := m.History("orders", "restless", last)
	if len(kept) != history.MaxTransitionsPerInstance || kept[0].Index != last ||
		kept[len(kept)-1].Index != last-history.MaxTransitionsPerInstance+1 {
		t.Errorf("%d transitions are kept, the oldest from index %d; want the newest 100", len(kept),
			kept[len(kept)-1].Index)
	}
	if n := len(m.History("orders", "quiet", last)); n != 1 {
		t.Errorf("of the quiet one %d are kept; want 1", n)
	}
	wantConsistent(t, m)
}

// The history must not depend on the batches, or on a restart or a snapshot in between.
func TestHistoryIsTheSameOnAllNodes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		entries := drawLog(t)
		whole := newMachine()
		want := map[string][]string{}
		for _, entry := range entries {
			before := whole.Catalog().State()
			whole.Apply(entry)
			after := whole.Catalog().State()
			for _, service := range drawnServices {
				for _, id := range drawnIDs {
					was, _ := before.Instance(service, id)
					is, _ := after.Instance(service, id)
					ends := fmt.Sprint(history.ConditionOf(was), "-", history.ConditionOf(is))
					if history.ConditionOf(was) != history.ConditionOf(is) {
						want[service+id] = append(want[service+id], ends)
					}
				}
			}
		}
		half := rapid.IntRange(0, len(entries)).Draw(t, "until")
		stopped := newMachine()
		applyInBatches(t, stopped, entries[:half])
		late := newMachine()
		if rapid.Bool().Draw(t, "by a snapshot") {
			if err := late.Restore(io.NopCloser(bytes.NewReader(stateBytes(t, stopped)))); err != nil {
				t.Fatal(err)
			}
		} else {
			late = NewMachine(throughFile(t, stopped.State()), stopped.clusterID)
		}
		applyInBatches(t, late, entries[half:])
		if whole.State().Hash() != late.State().Hash() || !bytes.Equal(stateBytes(t, whole), stateBytes(t, late)) {
			t.Fatal("the states differ")
		}
		for _, service := range drawnServices {
			for _, id := range drawnIDs {
				if diff := cmp.Diff(historyLines(whole, service, id), historyLines(late, service, id)); diff != "" {
					t.Fatalf("of %s %s (-always there +later):\n%s", service, id, diff)
				}
				if transitions := whole.History(service, id, 1e9); !slices.ContainsFunc(transitions, hasReplacedSteps) {
					wantSteps(t, transitions, want[service+id])
				}
			}
		}
		wantConsistent(t, late)
	})
}

// hasReplacedSteps reports whether a transition stands for a crash loop of a registered instance.
func hasReplacedSteps(t *history.Transition) bool { return t.From != t.To && isCrashLoop(t) }

func isCrashLoop(t *history.Transition) bool { return t.Cause.Exit != nil && t.Cause.Exit.Count > 1 }

// addFeatures notes which types of records, rules and special cases a history has.
func addFeatures(found map[string]bool, h history.History) {
	for _, record := range h.Since(0) {
		found[fmt.Sprintf("%T", record)] = true
		switch r := record.(type) {
		case *history.Transition:
			found[r.Cause.Code.String()] = true
			if r.Cause.NewVersion {
				found["new version"] = true
			}
			if isCrashLoop(r) {
				found[fmt.Sprintf("loop of %s, registered: %t", r.Cause.Code, r.From != r.To)] = true
			}
		case *history.Failover:
			found[fmt.Sprint("failover ended: ", r.Ended)] = true
		case *history.ClusterChange:
			found["cluster "+r.Action.String()] = true
		}
	}
}

// wantIndexedFeatures expects the records that depend on the index of the history. A node that has loaded a snapshot
// could get these wrong.
func wantIndexedFeatures(t *testing.T, found map[string]bool) {
	t.Helper()
	for _, feature := range []string{
		"new version", "failover ended: false", "failover ended: true", "cluster node_started",
		"loop of exited, registered: true",
		"loop of start_failed, registered: true",
		"loop of start_failed, registered: false",
	} {
		if !found[feature] {
			t.Errorf("no history has %q", feature)
		}
	}
}

func TestDrawnLogsReachTheRecordsThatDependOnTheIndex(t *testing.T) {
	found := map[string]bool{}
	for seed := range 100 {
		m := newMachine()
		m.ApplyBatch(rapid.Custom(drawLog).Example(seed))
		addFeatures(found, m.State().History())
	}
	wantIndexedFeatures(t, found)
}

// wantSteps compares a history with the states after each entry. An entry may contain several transitions.
func wantSteps(t *rapid.T, history []*history.Transition, want []string) {
	t.Helper()
	slices.Reverse(history)
	var got []string
	for n, tr := range history {
		if n > 0 && history[n-1].To != tr.From {
			t.Fatalf("transition %d leads to %s, the next one begins with %s", n-1, history[n-1].To, tr.From)
		}
		if n > 0 && history[n-1].Index == tr.Index {
			from, _, _ := strings.Cut(got[len(got)-1], "-")
			got[len(got)-1] = fmt.Sprint(from, "-", tr.To)
			continue
		}
		got = append(got, fmt.Sprint(tr.From, "-", tr.To))
	}
	got = slices.DeleteFunc(got, func(ends string) bool { from, to, _ := strings.Cut(ends, "-"); return from == to })
	if !slices.Equal(want, got) {
		t.Fatalf("seen was %v, and it tells %v", want, got)
	}
}

func TestRestoreIsInHistory(t *testing.T) {
	m := newMachine()
	for n, id := range []string{"same", "changed", "removed"} {
		mustApply(t, m, entryOf(uint64(n+1), writeOf(registerOp("orders", id, "1"))))
	}
	backup := backupOf(t, m)
	mustApply(t, m, entryOf(4, writeOf(registerOp("orders", "changed", "2"))))
	mustApply(t, m, entryOf(5, writeOf(operation.Deregister{Service: "orders", ID: "removed"})))
	mustApply(t, m, entryOf(6, writeOf(registerOp("orders", "new", "1"))))
	steps := stepsOf("restore-1", backup, 100)
	steps[len(steps)-1].by = codec.Client{Address: "10.0.0.7", UserAgent: "muster"}
	apply(t, m, 7, steps...)
	index := m.Catalog().State().Index()
	for id, want := range map[string]string{
		"same":    "",
		"changed": "healthy to healthy, restored",
		"removed": "absent to healthy, restored",
		"new":     "healthy to absent, restored",
	} {
		newest := m.History("orders", id, index)[0]
		got := ""
		if newest.Index == index {
			got = fmt.Sprintf("%s to %s, %s", newest.From, newest.To, newest.Cause.Code)
			if newest.By.Address != "10.0.0.7" || newest.Time != time.Unix(int64(index), 0).UnixNano() {
				t.Errorf("%s: by %v at %d; want the client and the time of the commit", id, newest.By,
					newest.Time)
			}
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", id, got, want)
		}
	}
	wantConsistent(t, m)
}

// changesOf returns the changed fields in the history of an instance, the newest first.
func changesOf(m *Machine, id string) (changes []string) {
	for _, t := range m.History("orders", id, m.Catalog().State().Index()) {
		for _, c := range t.Cause.Changes {
			path := strings.TrimSuffix(string(c.Field)+"."+c.Key, ".")
			changes = append(changes, fmt.Sprintf("%s %v-%v", path, c.Old, c.New))
		}
	}
	return changes
}

func TestHistoryHasUpdates(t *testing.T) {
	m := newMachine()
	by := codec.Client{Address: "10.0.0.7", UserAgent: "deploy"}
	for n, op := range []operation.Operation{
		registerOp("orders", "i1", "1"),
		registerOp("orders", "i1", "1"), // nothing changes
		registerOp("orders", "i1", "2"),
		reportOp("i1", "", registry.Healthy, "only the output changes"),
		maintainOp("i1", true, "deploy"),
		maintainOp("i1", true, "deploy takes longer"),
		registerOp("orders", "i1", "3"),
	} {
		mustApply(t, m, entryOf(uint64(n+1), Write{By: by, Operations: []operation.Operation{op}}))
	}
	want := []string{
		"7 at 7s, term 1: maintenance to maintenance, registered",
		"6 at 6s, term 1: maintenance to maintenance, maintenance, deploy takes longer",
		"5 at 5s, term 1: healthy to maintenance, maintenance, deploy",
		"3 at 3s, term 1: healthy to healthy, registered",
		"1 at 1s, term 1: absent to healthy, registered",
	}
	if diff := cmp.Diff(want, historyLines(m, "orders", "i1")); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if diff := cmp.Diff([]string{"metadata.version 2-3", "metadata.version 1-2"}, changesOf(m, "i1")); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	for _, tr := range m.History("orders", "i1", 7) {
		if tr.By == nil || *tr.By != by {
			t.Errorf("transition %d is by %v; want the client of the write", tr.Index, tr.By)
		}
	}
	if got := m.TransitionCount(history.ConditionHealthy, history.CauseRegistered); got != 2 {
		t.Errorf("%d registrations to healthy were counted; want 2", got)
	}
	wantConsistent(t, m)
}

// A client may put its load into the metadata every few seconds.
// This must displace neither its deployments nor the failures.
func TestRepeatedUpdatesKeepOthers(t *testing.T) {
	m := newMachine()
	index := uint64(0)
	register := func(port int, load string) {
		index++
		i := registry.Instance{
			Service: "orders", ID: "i1", Address: "10.0.0.1", Port: port, Metadata: map[string]string{"load": load},
		}
		mustApply(t, m, entryOf(index, writeOf(operation.Register{Instance: i.Normalize()})))
	}
	register(1, "0")
	register(2, "0")
	for n := range 50 {
		register(2, fmt.Sprint(n+1))
	}
	register(3, "50")
	for n := range 50 {
		register(3, fmt.Sprint(n+51))
	}
	changes := changesOf(m, "i1")
	ports := slices.DeleteFunc(slices.Clone(changes), func(c string) bool { return !strings.HasPrefix(c, "port") })
	if len(changes) != history.MaxUpdatesPerInstance || changes[0] != "metadata.load 99-100" ||
		!slices.Equal(ports, []string{"port 2-3", "port 1-2"}) {
		t.Errorf("got %v; want 10 with the newest load and both ports", changes)
	}
	if lines := historyLines(m, "orders", "i1"); !strings.Contains(lines[len(lines)-1], "absent to healthy") {
		t.Errorf("the registration is missing: %v", lines)
	}
	wantConsistent(t, m)
}

func TestTransitions(t *testing.T) {
	m := newMachine()
	for index := uint64(1); index <= 9; index++ {
		service, id := []string{"orders", "payments"}[index%2], fmt.Sprint("i", index%3)
		mustApply(t, m, entryOf(index, writeOf(registerOp(service, id, fmt.Sprint(index)))))
	}
	mustApply(t, m, entryOf(10, writeOf(operation.Deregister{Service: "orders", ID: "i2"})))
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	for name, test := range map[string]struct {
		query history.Query
		want  string
		more  bool
	}{
		"all":         {history.Query{}, "[10 9 8 7 6 5 4 3 2 1]", false},
		"service":     {history.Query{Service: "orders"}, "[10 8 6 4 2]", false},
		"instance":    {history.Query{Service: "orders", ID: "i2"}, "[10 8 2]", false},
		"time":        {history.Query{Since: at(3), Until: at(5)}, "[5 4 3]", false},
		"limit":       {history.Query{Service: "orders", Limit: 2}, "[10 8]", true},
		"exact limit": {history.Query{Service: "orders", Limit: 5}, "[10 8 6 4 2]", false},
		"after":       {history.Query{After: 8}, "[10 9]", false},
		"up to":       {history.Query{UpTo: 2}, "[2 1]", false},
	} {
		t.Run(name, func(t *testing.T) {
			if test.query.Limit == 0 {
				test.query.Limit = 100
			}
			if test.query.UpTo == 0 {
				test.query.UpTo = 100
			}
			list := m.Records(test.query)
			var got []uint64
			for _, tr := range list.Records {
				got = append(got, tr.Head().Index)
			}
			if fmt.Sprint(got) != test.want || list.More != test.more || !list.CompleteSince.IsZero() {
				t.Errorf("got %v, %+v; want %s, More %t and a complete history", got, list, test.want, test.more)
			}
		})
	}
}

func TestTransitionsTellWhenHistoryBegins(t *testing.T) {
	m := newMachine()
	mustApply(t, m, entryOf(1, writeOf(registerOp("orders", "quiet", "1")), writeOf(registerOp("payments", "i1", "1")),
		writeOf(registerOp("orders", "restless", "1"))))
	const last = 3 * history.MaxTransitionsPerInstance
	for index := uint64(2); index <= last; index++ {
		mustApply(t, m, entryOf(index, flip("restless", index)))
	}
	const begin = last - history.MaxTransitionsPerInstance + 1
	check := func(q history.Query, want int64) {
		t.Helper()
		q.Limit, q.UpTo = 10, 1e9
		got := m.Records(q).CompleteSince
		if (want == 0 && !got.IsZero()) || (want != 0 && got.Unix() != want) {
			t.Errorf("%+v: the history begins at %d, want %d", q, got.Unix(), want)
		}
	}
	check(history.Query{}, begin)
	check(history.Query{Service: "orders", Until: time.Unix(50, 0)}, begin)
	check(history.Query{Service: "orders", ID: "quiet"}, 0)
	check(history.Query{Service: "payments"}, 0)
	check(history.Query{Since: time.Unix(begin, 0)}, 0)
}

// This test is for the race detector.
func TestHistoryDuringWrites(t *testing.T) {
	m := newMachine()
	mustApply(t, m, entryOf(1, writeOf(registerOp("orders", "i1", "1"))))
	done := make(chan struct{})
	go func() {
		defer close(done)
		for index := uint64(2); index < 500; index++ {
			m.Apply(entryOf(index, flip("i1", index)))
		}
	}()
	for reading := true; reading; runtime.Gosched() {
		select {
		case <-done:
			reading = false
		default:
		}
		shown := m.Catalog().State().Index()
		for n, tr := range m.History("orders", "i1", shown) {
			if tr.Index > shown || (n == 0 && tr.Index < shown && m.Catalog().State().Index() == shown) {
				t.Fatalf("at index %d the newest is of %d", shown, tr.Index)
			}
		}
	}
}

func TestTransitionsOfSeveralServices(t *testing.T) {
	m := populated(t, 1, 25)
	list := m.Records(history.Query{Services: []string{"service-00000", "service-00002"}, UpTo: 25, Limit: 100})
	if len(list.Records) != 15 {
		t.Errorf("got %d transitions, want 15", len(list.Records))
	}
}
