package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// Slow: the example checks real servers once a second.
func TestOutput(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var out strings.Builder
	if err := run(ctx, &out); err != nil {
		t.Fatal(err)
	}
	want := `all instances are healthy; results of 6 calls: p1=2 p2=2 p3=2
p3 passes its health check, but returns errors; results of 6 calls: failed=2 p1=2 p2=2
p3's circuit breaker is open; results of 6 calls: p1=3 p2=3
p1 is reported as unhealthy; results of 6 calls: p2=6
p1 is reported as healthy; results of 6 calls: p1=3 p2=3
p2 fails its health check; results of 6 calls: p1=6
`
	if diff := cmp.Diff(want, out.String()); diff != "" {
		t.Errorf("output (-want +got):\n%s", diff)
	}
}
