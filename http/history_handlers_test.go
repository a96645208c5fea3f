package http

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/history"
)

const (
	failedStarts    = "/v1/services/payments/failed-starts"
	failedStartBody = `{"id": "payments-1", "address": "10.0.0.8", "version": "2", "exit": {"status": 3}}`
)

func failStart(f *fixture) { f.call("POST", failedStarts, failedStartBody).wantStatus(200) }

func startNode(f *fixture) {
	f.propose(fsm.RecordNodeStart{Start: history.NodeStart{Node: "n2", Version: "0.1", At: 1, AfterCrash: true}})
}

// history1 lists the transitions of instance1.
const history1 = api.PathTransitions + "?service=payments&id=payments-1"

func (f *fixture) newestChange() *api.InstanceChange {
	f.Helper()
	return decode[api.TransitionList](f.get(history1).wantStatus(200)).Transitions[0].Instance
}

func TestFailedStartChangesOnlyTheHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.register("payments", "payments-1")
		before := f.get(instance1).Body.String()
		r := f.call("POST", api.PathFailedStarts("Payments"), failedStartBody).wantStatus(200)
		r.wantBody(`{"index":2}`)
		r.wantHeader(api.HeaderIndex, "2")
		if after := f.get(instance1).Body.String(); after != before {
			t.Errorf("the running instance is %s, want %s", after, before)
		}
		want := &api.InstanceChange{
			ID: "payments-1", Version: "2", Address: "10.0.0.8", From: "healthy", To: "healthy", Cause: "start_failed",
			Exit: &api.Exit{Status: 3, Failed: true, Count: 1, First: time.Now()},
		}
		if diff := cmp.Diff(want, f.newestChange()); diff != "" {
			t.Errorf("(-want +got):\n%s", diff)
		}
	})
}

func TestFailedStartTakesEveryVersionThatARegistrationTakes(t *testing.T) {
	f := newFixture(t)
	for _, version := range []string{"", "1.0+build/7", "2.0 beta", "é", strings.Repeat("é", 200)} {
		f.put("payments", "payments-1", `{"address": "a", "port": 1, "metadata": {"version": "`+version+`"}}`)
		want := f.newestChange().Version
		body := `{"id": "payments-1", "address": "a", "version": "` + version + `", "exit": {"status": 1}}`
		f.call("POST", failedStarts, body).wantStatus(200)
		if got := f.newestChange(); got.Cause != "start_failed" || got.Version != want {
			t.Errorf("got %+v, want a failed start of the version %q", got, want)
		}
	}
}

func TestInvalidFailedStartIsRefused(t *testing.T) {
	f := newFixture(t)
	defer f.wantNoWrite()()
	for body, field := range map[string]string{
		`{"address": "a", "exit": {"status": 1}}`:                                  "id",
		`{"id": "p 1", "address": "a", "exit": {"status": 1}}`:                     "id",
		`{"id": "p1", "exit": {"status": 1}}`:                                      "address",
		`{"id": "p1", "address": "a", "exit": {"status": 256}}`:                    "exit.status",
		`{"id": "p1", "address": "a", "exit": {"signal": "killed"}}`:               "exit.signal",
		`{"id": "p1", "address": "a", "exit": {"status": 1, "signal": "SIGKILL"}}`: "exit.status",
		`{"id": "p1", "address": "a", "exit": "status 1"}`:                         "exit",
		`{"id": "p1", "address": "a", "exit": {"status": 1}, "port": 80}`:          "port",
	} {
		f.call("POST", failedStarts, body).wantFailedWrite(api.CodeInvalidRequest, outcomeOf("POST"), field)
	}
	f.call("POST", failedStarts+"?drain=1s", failedStartBody).wantProblem(api.CodeInvalidRequest, "drain")
	f.call("POST", failedStarts, failedStartBody, `If-Match: "1"`).wantProblem(api.CodeInvalidRequest, "If-Match")
}

func TestRetriedFailedStartCountsOnce(t *testing.T) {
	f := newFixture(t)
	for _, key := range []string{"a", "a", "b", "a"} {
		f.call("POST", failedStarts, failedStartBody, "Idempotency-Key: "+key).wantStatus(200)
	}
	other := strings.Replace(failedStartBody, `"status": 3`, `"status": 4`, 1)
	f.call("POST", failedStarts, other, "Idempotency-Key: a").wantProblem(api.CodeConflict)
	if got := f.newestChange().Exit; got.Status != 3 || got.Count != 2 {
		t.Errorf("got %+v, want 2 exits with status 3", got)
	}
	f.get("/v1/services/payments").wantProblem(api.CodeServiceNotFound)
}

func TestRecordsWithoutAChangeWakeOnlyLongPollsOfTransitions(t *testing.T) {
	pollTest{after: failStart, target: "/v1/transitions?service=payments&index=2"}.run(t)
	pollTest{after: failStart, target: "/v1/transitions?index=2"}.run(t)
	pollTest{after: startNode, target: "/v1/transitions?index=2"}.run(t)
	pollTest{before: startNode, target: "/v1/transitions?service=orders&index=2&wait=8s", wait: 8 * time.Second}.run(t)
	pollTest{before: failStart, target: "/v1/services/payments?index=1&wait=8s", wait: 8 * time.Second}.run(t)
}

// wantKinds expects the next event to have transitions of these kinds, without waiting for a bookmark.
func (n *network) wantKinds(w *watchClient, want ...api.TransitionKind) {
	n.Helper()
	start := time.Now()
	data := w.next().data
	var list api.TransitionList
	if err := json.Unmarshal([]byte(data), &list); err != nil || !slices.Equal(kindsOf(list), want) {
		n.Fatalf("got %s, %v; want transitions of the kinds %q", data, err, want)
	}
	if took := time.Since(start); took > time.Second {
		n.Errorf("the transitions took %s, want them at once", took)
	}
}

func kindsOf(list api.TransitionList) (kinds []api.TransitionKind) {
	for _, t := range list.Transitions {
		kinds = append(kinds, t.Kind)
	}
	return kinds
}

func TestFailedStartWakesWatchesOfTransitions(t *testing.T) {
	for services, first := range map[string][]string{
		"service=payments": {"snapshot 1"}, "all=true": {"reset 0", "snapshot 1"},
	} {
		testNetwork(t, func(t *testing.T, n *network) {
			n.register("payments", "payments-1")
			w := n.watch(services + "&transitions=true")
			defer w.close()
			w.want(first...)
			synctest.Wait()
			failStart(n.fixture)
			n.wantKinds(w, api.TransitionInstance)
		})
	}
}

func TestDeregistrationSaysHowTheProcessHasEnded(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "payments-1")
	unchanged := f.wantNoWrite()
	for query, field := range map[string]string{
		"exit_status=256": "exit_status", "exit_status=-1": "exit_status", "exit_status=": "exit_status",
		"exit_status=three": "exit_status", "exit_signal=": "exit_signal", "exit_signal=9": "signal",
		"exit_status=0&exit_signal=SIGKILL": "exit_signal", "exit=3": "exit",
	} {
		f.call("DELETE", instance1+"?"+query, "").wantProblem(api.CodeInvalidRequest, field+":")
	}
	unchanged()
	for query, want := range map[string]registry.Exit{
		"exit_status=0": {}, "exit_status=255": {Status: 255}, "exit_signal=SIGKILL": {Signal: "SIGKILL"},
	} {
		f.register("payments", "payments-1")
		f.call("DELETE", instance1+"?"+query, "").wantStatus(200)
		if got := f.newestChange(); got.Cause != "exited" || got.Exit.Exit != want {
			t.Errorf("%s: got %+v with %+v, want the exit %+v", query, got, got.Exit, want)
		}
	}
}

// The two tokens read the same services, so only the permission metrics keeps their responses apart.
func TestRecordsOfTheClusterNeedThePermissionMetrics(t *testing.T) {
	for _, pattern := range []string{"*", "payments"} {
		testNetwork(t, func(t *testing.T, n *network) {
			reader := n.token("reader", reads(pattern)).header
			monitor := n.token("monitor", auth.Permissions{Read: auth.Patterns{pattern}, Metrics: true}).header
			ofReader := n.watch("all=true&transitions=true", reader)
			defer ofReader.close()
			ofMonitor := n.watch("all=true&transitions=true", monitor)
			defer ofMonitor.close()
			ofReader.want("reset 0", "bookmark 2")
			ofMonitor.want("reset 0", "bookmark 2")
			synctest.Wait()
			startNode(n.fixture)
			n.wantKinds(ofMonitor, api.TransitionCluster)

			const poll = api.PathTransitions + "?index=2&wait=8s"
			start := time.Now()
			n.get(poll, monitor).wantStatus(200)
			wantDuration(t, start, 0)
			n.get(poll, reader).wantStatus(200)
			if took := time.Since(start); took < 8*time.Second {
				t.Errorf("a hidden record ended a long poll after %s, want 8s", took)
			}

			n.register("payments", "payments-1")
			n.wantKinds(ofReader, api.TransitionInstance)
			for _, header := range []string{monitor, reader, monitor} {
				want := []api.TransitionKind{api.TransitionInstance}
				if header == monitor {
					want = append(want, api.TransitionCluster)
				}
				got := kindsOf(decode[api.TransitionList](n.get(api.PathTransitions, header)))
				events := decode[api.HistoryEventList](n.get("/v1/history", header)).Events
				if !slices.Equal(got, want) || len(events) != len(want) {
					t.Errorf("read on %s: got %q and %d events, want %q", pattern, got, len(events), want)
				}
			}
		}, secure())
	}
}
