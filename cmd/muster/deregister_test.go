package main

import (
	"testing"
)

func TestDeregisterWithDrain(t *testing.T) {
	addr := serveCluster(t)
	run(t, addr, "register payments --address 10.0.0.7 --port 80 --id p1").wantSuccess()
	run(t, addr, "register orders --address 10.0.0.7 --port 80 --id p1").wantSuccess()
	run(t, addr, "deregister payments p1 --drain 5s").want(exitOK, `
deregistered payments p1 (index 3)
acknowledged by 41, not acknowledged by 2
  gateway
  node:n2
`)
	run(t, addr, "deregister orders p1 --drain 5s -o json").want(exitOK, `
{
  "index": 4,
  "confirmed": 3,
  "unconfirmed": []
}
`)
}
