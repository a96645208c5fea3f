package http

import (
	"testing"

	"github.com/musterhq/muster/internal/api"
)

func TestRequestsOfHealthChecksAreRefused(t *testing.T) {
	f := newFixture(t)
	defer f.wantNoWrite()()
	const mark = api.HeaderCheck + ": 1"
	f.call("PUT", instance1, minimalInstance, mark).wantFailedWrite(api.CodeForbidden, api.NotApplied)
	for _, path := range []string{"/v1/services", "/healthz", "/readyz", "/metrics", "/ui/", "/unknown"} {
		f.get(path, mark).wantProblem(api.CodeForbidden, "health checks")
	}
}
