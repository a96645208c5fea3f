package main

import (
	"net/http"
	"strings"
	"testing"
)

func TestDoctorAndDemoExitStatus(t *testing.T) {
	for line, want := range map[string]int{
		"doctor":                 exitUnreachable,
		"doctor --timeout 1ns":   exitTimeout,
		"doctor --addr ftp://n1": exitUsage,
		"demo -o json":           exitUsage,
		"demo --http-port 65530": exitUsage,
		"demo --addr n1:7300":    exitUsage,
	} {
		if got := run(t, unusedAddress(t), line); got.status != want {
			t.Errorf("%s: got exit status %d, want %d: %s", line, got.status, want, got.stderr)
		}
	}
}

func TestDoctorWarnsOfMixedDefaultWeights(t *testing.T) {
	t.Parallel()
	addr := serveThreeNodes(t, func([]string) {})[0]
	for _, body := range []string{
		`{"Name": "mixed"}`, `{"Name": "mixed", "ID": "large", "Weights": {"Passing": 2}}`,
		`{"Name": "old"}`, `{"Name": "scaled"}`, `{"Name": "equal", "Weights": {"Passing": 100}}`,
	} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodPut, addr+"/v1/agent/service/register",
			strings.NewReader(body))
		must(t, err)
		response, err := http.DefaultClient.Do(request)
		must(t, err)
		must(t, response.Body.Close())
		if response.StatusCode != http.StatusOK {
			t.Fatalf("%s: got %s, want 200", body, response.Status)
		}
	}
	for _, line := range []string{
		"mixed --port 1", "scaled --port 1", "equal --port 1", "canary --port 1", "canary --port 2 --weight 5",
	} {
		run(t, addr, "register --address 10.0.0.7 "+line).wantSuccess()
	}
	got := run(t, addr, "doctor").wantSuccess().stdout
	for _, want := range []string{"WARNING  weights", "affected services: mixed\n", "set Weights.Passing to 100"} {
		if !strings.Contains(got, want) {
			t.Errorf("got\n%s\nwant %q", got, want)
		}
	}
}
