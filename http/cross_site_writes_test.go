package http

import (
	"testing"

	"github.com/musterhq/muster/api"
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

func TestForeignHostIsRefusedOnEveryPath(t *testing.T) {
	f := newFixtureWith(t, Config{AllowedHosts: []string{"other.example"}}) // The requests are for node.example.
	for _, path := range []string{api.PathServices, "/v1/catalog/services", "/ui/", api.PathMetrics, "/unknown"} {
		f.get(path).wantProblem(api.CodeForbidden, "allowed-host")
	}
	newFixtureWith(t, Config{AllowedHosts: []string{"other.example"}, Advertised: "node.example"}).
		get(api.PathServices).wantStatus(200)
}
