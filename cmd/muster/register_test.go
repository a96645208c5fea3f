package main

import (
	"testing"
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
