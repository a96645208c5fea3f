package main

import (
	"fmt"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
)

func TestRegisterReportAndDeregister(t *testing.T) {
	addr := serveCluster(t)
	for _, test := range []struct{ line, want string }{
		{"register payments --address 10.0.0.7 --port 8080 --id payments-1",
			"registered payments payments-1 at 10.0.0.7:8080: healthy (index 1)"},
		{"register payments --address ::1 --port 80 --ttl 15s --check-tcp",
			"registered payments ::1:80 at [::1]:80: unknown (index 2)"},
		{"health payments ::1:80 healthy --check tcp", "payments ::1:80 is now healthy (index 3)"},
		{"health payments payments-1 unhealthy --output memory", "payments payments-1 is now unhealthy (index 4)"},
		{"maintenance payments ::1:80 on --reason deploy", "payments ::1:80 is now healthy,maintenance (index 5)"},
		{"maintenance payments ::1:80 off", "payments ::1:80 is now healthy (index 6)"},
		{"register payments --address 10.0.0.8 --port 1 --id payments-1",
			"updated payments payments-1 at 10.0.0.8:1: healthy (index 7)"},
		{"deregister payments ::1:80", "deregistered payments ::1:80 (index 8)"},
		{"deregister payments payments-1 -o json", "{\n  \"index\": 9\n}"},
	} {
		run(t, addr, test.line).want(exitOK, test.want+"\n")
	}
}

func TestDeregisterWithDrain(t *testing.T) {
	t.Parallel()
	addr := serveCluster(t)
	run(t, addr, "register payments --address 10.0.0.7 --port 80 --id p1").wantSuccess()
	run(t, addr, "register orders --address 10.0.0.7 --port 80 --id p1").wantSuccess()
	watchers := testutil.NewWatchers(t)
	watch := func(service, name string) *testutil.Watcher {
		w := watchers.Start(addr, service, name, 0)
		eventually(t, func() error {
			if w.Acknowledged() == 0 {
				return fmt.Errorf("%s has acknowledged nothing", name)
			}
			return nil
		})
		return w
	}
	watch("orders", "shop")
	watch("payments", "billing")
	watch("payments", "gateway").Freeze()
	watch("payments", "reports").Freeze()
	run(t, addr, "deregister payments p1 --drain 5s").want(exitOK, `
deregistered payments p1 (index 3)
acknowledged by 1, not acknowledged by 2
  gateway
  reports
`)
	run(t, addr, "deregister orders p1 --drain 5s -o json").want(exitOK, `
{
  "index": 4,
  "confirmed": 1,
  "unconfirmed": []
}
`)
}
