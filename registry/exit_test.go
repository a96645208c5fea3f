package registry_test

import (
	"testing"

	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
)

func TestValidateExit(t *testing.T) {
	for exit, field := range map[registry.Exit]string{
		{}:                               "",
		{Status: 255}:                    "",
		{Signal: "SIGKILL"}:              "",
		{Signal: "SIG34"}:                "",
		{Status: -1}:                     "exit.status",
		{Status: 256}:                    "exit.status",
		{Status: 137, Signal: "SIGKILL"}: "exit.status",
		{Signal: "SIG"}:                  "exit.signal",
		{Signal: "sigkill"}:              "exit.signal",
		{Signal: "SIGKILL\n"}:            "exit.signal",
		{Signal: "killed by SIGKILL"}:    "exit.signal",
		{Signal: "SIGABCDEFGHIJKLM"}:     "exit.signal",
	} {
		sample.WantInvalid(t, exit.Validate(), field)
	}
}

func TestOnlyStatusZeroIsNoFailure(t *testing.T) {
	for exit, want := range map[registry.Exit]bool{{}: false, {Status: 1}: true, {Signal: "SIGTERM"}: true} {
		if got := exit.Failed(); got != want {
			t.Errorf("%+v: Failed returns %t, want %t", exit, got, want)
		}
	}
}
