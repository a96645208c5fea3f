package main

import (
	"net/http"
	"strings"
	"testing"
)

func TestMaintenanceOutlastsDeregistration(t *testing.T) {
	addr := serveCluster(t)
	const register = "register web --id w1 --address 127.0.0.1 --port 80"
	for _, step := range []struct{ line, want string }{
		{register, ": healthy ("},
		{"maintenance web w1 on --reason disk", "maintenance"},
		{"deregister web w1", "deregistered"},
		{"maintenance", "w1  no          2"},
		{register, ": healthy,maintenance ("},
		{"maintenance", "w1  yes         -      disk"},
		{"deregister web w1", "deregistered"},
		{"maintenance web w1 off", "no longer in maintenance, but it is not currently registered"},
		{"maintenance -o yaml", "instances: []"},
		{register, ": healthy ("},
	} {
		if got := run(t, addr, step.line).wantSuccess().stdout; !strings.Contains(got, step.want) {
			t.Fatalf("%s: %q is missing in\n%s", step.line, step.want, got)
		}
	}
	run(t, addr, "maintenance web w2 off").wantError(exitNotFound, "w2")
}

func TestMaintenanceOfAHostWaitsForTheCallers(t *testing.T) {
	addr := serveCluster(t)
	for _, service := range []string{"Web", "db"} {
		run(t, addr, "register "+service+" --address 127.0.0.7 --port 80").wantSuccess()
	}
	for _, query := range []string{"ack=slow&service=WEB", "ack=unrelated&service=other"} { // These never acknowledge.
		watch, err := http.Get(addr + "/v1/watch?" + query)
		if err != nil {
			t.Fatal(err)
		}
		defer watch.Body.Close()
	}
	for _, step := range []struct{ line, want string }{
		{"maintenance --host 127.0.0.7 on --reason kernel --drain 50ms", "\n  slow\n"},
		{"register web --id later --address 127.0.0.7 --port 81", "healthy,maintenance"},
		{"maintenance WEB later off", "maintenance via host 127.0.0.7"},
		{"maintenance", "\n127.0.0.7  kernel"},
		{"maintenance --host 127.0.0.7 off", "is now off for 3 instances at 127.0.0.7"},
		{"maintenance -o yaml", "instances: []"},
	} {
		if got := run(t, addr, step.line).wantSuccess().stdout; !strings.Contains(got, step.want) {
			t.Fatalf("%s: %q is missing in\n%s", step.line, step.want, got)
		}
	}
}

func TestVariableDoesNotTurnMaintenanceOfInstanceIntoThatOfHost(t *testing.T) {
	addr := serveCluster(t)
	run(t, addr, "register payments --id p1 --address 10.0.0.7 --port 80").wantSuccess()
	run(t, addr, "register payments --id p2 --address 10.0.0.8 --port 80").wantSuccess()
	environ := func() []string { return []string{"MUSTER_ADDR=" + addr, "MUSTER_HOST=10.0.0.8"} }
	runCLI(t, program{environ: environ}, "maintenance payments p1 on").wantSuccess()
	for id, want := range map[string]bool{"p1": true, "p2": false} {
		if got := findInstance(t, addr, "payments", id).Maintenance.Enabled; got != want {
			t.Errorf("%s is in maintenance: %t, want %t", id, got, want)
		}
	}
}
