package main

import (
	"fmt"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
)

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
