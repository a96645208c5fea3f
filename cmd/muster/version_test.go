package main

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestVersion(t *testing.T) {
	for _, line := range []string{"version", "--version", "version -o json", "version -o yaml"} {
		if got := runProgram(t, program{}, line).wantSuccess().stdout; !strings.Contains(got, "go1.") {
			t.Errorf("%s: got %s, want the version of Go", line, got)
		}
	}
	var b build
	text := runProgram(t, program{}, "version -o json").stdout
	if err := json.Unmarshal([]byte(text), &b); err != nil || b != currentBuild() {
		t.Errorf("got %+v, %v, want %+v", b, err, currentBuild())
	}
}
