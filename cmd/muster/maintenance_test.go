package main

import (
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
		{"maintenance web w1 off", "neither in maintenance nor registered"},
		{"maintenance -o yaml", "instances: []"},
		{register, ": healthy ("},
	} {
		if got := run(t, addr, step.line).wantSuccess().stdout; !strings.Contains(got, step.want) {
			t.Fatalf("%s: %q is missing in\n%s", step.line, step.want, got)
		}
	}
	run(t, addr, "maintenance web w2 off").wantError(exitNotFound, "w2")
}
