package main

import (
	"encoding/json"
	"fmt"
	nethttp "net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
)

func TestWhy(t *testing.T) {
	addr := newProxy(t, serveCluster(t), func(_ nethttp.ResponseWriter, r *nethttp.Request) bool {
		r.Header.Set("User-Agent", "test (anna@host)")
		return false
	})
	run(t, addr, "register payments --address 10.0.0.7 --port 80 --id p1 --check-http /health").wantSuccess()
	run(t, addr, "health payments p1 healthy --check http").wantSuccess()
	run(t, addr, "health payments p1 unhealthy --output", "out of\n\x1b[31m memory").wantSuccess()
	run(t, addr, "register payments --address 10.0.0.7 --port 81 --id p1 --check-http /health").wantSuccess()
	run(t, addr, "register orders --address 10.0.0.7 --port 90 --id o1").wantSuccess()
	run(t, addr, "deregister payments p1").wantSuccess()
	want := `
TIME                 SERVICE   ID  FROM       TO         BY                          WHY
<6>  payments  p1  unknown    absent     test (anna@host) 127.0.0.1  deregistered
<4>  payments  p1  unhealthy  unknown    test (anna@host) 127.0.0.1  registered: port 80 → 81
<3>  payments  p1  healthy    unhealthy  test (anna@host) 127.0.0.1  reported: out of [31m memory
<2>  payments  p1  unknown    healthy    test (anna@host) 127.0.0.1  reported: http
<1>  payments  p1  absent     unknown    test (anna@host) 127.0.0.1  registered
`
	var history struct{ Transitions []api.Transition }
	if err := json.Unmarshal([]byte(run(t, addr, "why payments -o json").stdout), &history); err != nil {
		t.Fatal(err)
	}
	for _, change := range history.Transitions {
		want = strings.ReplaceAll(want, fmt.Sprintf("<%d>", change.Index), change.Time.Local().Format(time.DateTime))
	}
	run(t, addr, "why payments p1").want(exitOK, want)
	run(t, addr, "why payments").want(exitOK, want)
	run(t, addr, "why payments p1 --since 1h").want(exitOK, want)
	if got := run(t, addr, "why").wantSuccess().stdout; !strings.Contains(got, "orders") ||
		strings.Count(got, "\n") != 7 {
		t.Errorf("all services, want 6 rows, one for orders: %s", got)
	}
	limited := run(t, addr, "why payments --limit 1").wantSuccess()
	if !strings.HasSuffix(limited.stdout, "  deregistered\n") || !strings.Contains(limited.stderr, "--limit") {
		t.Errorf("%s%s, want the deregistration and a hint at --limit", limited.stdout, limited.stderr)
	}
	if got := run(t, addr, "why missing").wantSuccess().stderr; got != "no changes were found\n" {
		t.Errorf("a service without history: %q", got)
	}
	run(t, addr, "why payments p9").wantError(exitNotFound, "payments")
	run(t, addr, "why payments --since yesterday").wantError(exitUsage, "since")
	run(t, addr, "why payments p1 p2").wantError(exitUsage, "p2")
}
