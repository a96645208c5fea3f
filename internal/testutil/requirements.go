package testutil

import (
	"fmt"
	"os"
	"os/exec"
	"testing"
)

// noSkipVariable makes a test fail if the machine lacks something that the test needs. The scripts in .ci set it.
const noSkipVariable = "MUSTER_NO_SKIP"

// SkipUnavailable skips a test because the machine lacks a tool or a permission.
// With MUSTER_NO_SKIP, it fails the test instead.
func SkipUnavailable(t testing.TB, format string, args ...any) {
	t.Helper()
	ReportUnavailable(t, format, args...)
	t.SkipNow()
}

// ReportUnavailable is like [SkipUnavailable], for a test that can continue without one of its parts.
func ReportUnavailable(t testing.TB, format string, args ...any) {
	t.Helper()
	reason := fmt.Sprintf(format, args...)
	if os.Getenv(noSkipVariable) != "" {
		t.Fatalf("%s is set, but %s", noSkipVariable, reason)
	}
	t.Logf("NOT TESTED: %s", reason)
}

// RequireTools calls [SkipUnavailable] unless all tools are on PATH.
func RequireTools(t testing.TB, tools ...string) {
	t.Helper()
	for _, tool := range tools {
		if _, err := exec.LookPath(tool); err != nil {
			SkipUnavailable(t, "%s is not installed", tool)
		}
	}
}
