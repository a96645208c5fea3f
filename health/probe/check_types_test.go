package probe_test

import (
	"net"
	"strings"
	"testing"

	"github.com/musterhq/muster/health/probe"
	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
)

func TestEveryCheckTypeIsProbed(t *testing.T) {
	prober := newProber(t, probe.Config{})
	address := startTCP(t, func(conn net.Conn) { _ = conn.Close() })
	isUnknown := func(c registry.Check) bool {
		result := prober.Probe(t.Context(), target(t, address, c))
		return strings.Contains(result.Output, "unknown check type")
	}
	if !isUnknown(registry.Check{Type: "invented"}) {
		t.Fatal("the test does not recognize the result for an unknown type, want that it does")
	}

	for _, checkType := range registry.CheckTypes() {
		if c := sample.CheckOfType(checkType); c.IsProbe() && isUnknown(c) {
			t.Errorf("checks of type %q never run: add a case to Prober.Probe in health/probe/probe.go, "+
				"or, if clients report the results, change Check.IsProbe in registry/check.go", checkType)
		}
	}
}
