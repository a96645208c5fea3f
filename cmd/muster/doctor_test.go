package main

import "testing"

func TestDoctorAndDemoExitStatus(t *testing.T) {
	for line, want := range map[string]int{
		"doctor":                 exitUnreachable,
		"doctor --timeout 1ns":   exitTimeout,
		"doctor --curl":          exitUsage,
		"doctor --addr ftp://n1": exitUsage,
		"demo -o json":           exitUsage,
		"demo --script other":    exitUsage,
		"demo --http-port 65530": exitUsage,
		"demo --addr n1:7300":    exitUsage,
	} {
		if got := run(t, unusedAddress(t), line); got.status != want {
			t.Errorf("%s: got exit status %d, want %d: %s", line, got.status, want, got.stderr)
		}
	}
}
