package main

import (
	nethttp "net/http"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/musterhq/muster/api"
)

func reportCalls(t *testing.T, addr, reports string) {
	t.Helper()
	response, err := nethttp.Post(addr+api.PathHeartbeats, api.TypeJSON, strings.NewReader(`{"calls": [`+reports+`]}`))
	if err != nil || response.StatusCode != nethttp.StatusOK {
		t.Fatalf("got %v, %v; want the status 200", response, err)
	}
	_ = response.Body.Close()
}

func TestCalls(t *testing.T) {
	addr := serveCluster(t)
	if r := run(t, addr, "calls").wantSuccess(); !strings.Contains(r.stderr, "no calls were reported in the last 1m") {
		t.Errorf("got %q, want a hint that there are no calls", r.stderr)
	}
	run(t, addr, "register Payments --address 127.0.0.1 --port 8080 --id p2").wantSuccess()
	run(t, addr, "register web --address 127.0.0.1 --port 8081").wantSuccess()
	reportCalls(t, addr, `{"from": "admin", "to": "users", "period": "10s", "count": 1},
		{"from": "payments", "to": "bank", "period": "10s", "count": 20, "failed": 20,
			"tries": [{"result": "no_instance", "count": 20}]},
		{"from": "orders", "to": "payments", "period": "10s", "count": 900, "retries": 100,
			"latencies": [{"up_to": "12ms", "count": 900}],
			"tries": [{"version": "2.3", "result": "success", "count": 900},
				{"version": "2.4", "result": "5xx", "count": 100}],
			"instances": [{"id": "p2", "failed_tries": 100, "cause": "status 503", "failing": true}]}`)
	run(t, addr, "calls").want(exitOK, `
CALLER    SERVICE   CALLS/S  FAILED  RETRIES  P99
payments  bank      2        100%    0%       -
orders    payments  90       0%      10%      12ms
admin     users     0.1      0%      0%       -

SERVICE   INSTANCE  FAILED TRIES  LAST CAUSE
bank      -         20            no instance was available
payments  p2        100           status 503 (still failing)
`)
	run(t, addr, "calls Payments").want(exitOK, `
payments in the last 1m: 90 calls/s, 0% failed. 10% of tries were retries.

CALLER    SERVICE   CALLS/S  FAILED  RETRIES  P99
payments  bank      2        100%    0%       -
orders    payments  90       0%      10%      12ms

VERSION  TRIES  SHARE  FAILED  P99  ERRORS
2.3      900    90%    0%      -    -
2.4      100    10%    100%    -    5xx: 100

SERVICE   INSTANCE  FAILED TRIES  LAST CAUSE
payments  p2        100           status 503 (still failing)
`)
	if r := run(t, addr, "why payments").wantSuccess(); !strings.Contains(r.stderr, "p2 is failing with status 503") {
		t.Errorf("got %q, want a hint about p2", r.stderr)
	}
	run(t, addr, "services").want(exitOK, `
SERVICE   INSTANCES  HEALTHY  CONDITION  CALLS/S  FAILED  TAGS  DETAILS
bank      0          0        down       2        100%    -     100% of calls failing; no instances registered
Payments  1          1        degraded   90       0%      -     p2 is failing with status 503
web       1          1        working    -        -       -     -
`)
}

// Slow: the command refreshes every 2 s, and real sockets rule out virtual time.
func TestWatchCalls(t *testing.T) {
	t.Parallel()
	addr := serveCluster(t)
	tables, lines := start(t, addr, "calls --watch"), start(t, addr, "calls --watch -o json")
	tables.stdout.waitFor(t, "CALLER")
	lines.stdout.waitFor(t, `"calls":[]`)
	reportCalls(t, addr, `{"from": "web", "to": "payments", "period": "10s", "count": 1}`)
	for _, c := range []*command{tables, lines} {
		c.stdout.waitFor(t, "payments")
		c.stop(exitOK)
	}
}

func TestTablesFitInto120Columns(t *testing.T) {
	addr, long := serveCluster(t), strings.Repeat("x", 120)
	run(t, addr, "register payments --address 127.0.0.1 --port 8080 --id p1 --tag "+long).wantSuccess()
	run(t, addr, "health payments p1 unhealthy --output", long+" disk full").wantSuccess()
	reportCalls(t, addr, strings.ReplaceAll(`{"from": "LONG", "to": "payments", "period": "10s", "count": 1,
		"tries": [{"version": "\u001b[2JLONG", "result": "5xx", "count": 1}],
		"instances": [{"id": "LONG-17", "failed_tries": 1, "cause": "\u001b[2JLONG"}]}`, "LONG", long))
	for line, want := range map[string]string{
		"calls payments": "x-17", "services": "payments", "discover payments --status any": "disk full",
	} {
		text := run(t, addr, line).wantSuccess().stdout
		tooWide := slices.ContainsFunc(strings.Split(text, "\n"), func(row string) bool {
			return utf8.RuneCountInString(row) > 120
		})
		if tooWide || strings.Contains(text, "\x1b") || !strings.Contains(text, want) {
			t.Errorf("%s: want at most 120 columns, no control character, and %q; got\n%s", line, want, text)
		}
	}
}
