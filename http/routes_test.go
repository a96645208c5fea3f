package http

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/gorilla/mux"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/http/ui"
)

// forEachRoute runs a test for each route and method of the API, with a path that matches.
func forEachRoute(t *testing.T, test func(t *testing.T, name, method, path string)) {
	t.Helper()
	count := 0
	err := newFixture(t).server.handler.router.Walk(func(rt *mux.Route, _ *mux.Router, _ []*mux.Route) error {
		if strings.HasSuffix(rt.GetName(), "dashboard") {
			return nil
		}
		template, err := rt.GetPathTemplate()
		if err != nil {
			return err
		}
		methods, err := rt.GetMethods()
		if err != nil {
			return err
		}
		path := strings.NewReplacer("{service}", "payments", "{id}", "payments-1", "{host}", "10.0.0.7").
			Replace(template)
		for _, method := range methods {
			count++
			t.Run(rt.GetName()+" "+method, func(t *testing.T) { test(t, rt.GetName(), method, path) })
		}
		return nil
	})
	if err != nil || count < 14 {
		t.Fatalf("%d routes: %v; want at least 14 and no error", count, err)
	}
}

// outcomeOf returns the outcome in the problem document of a refused request.
func outcomeOf(method string) api.Outcome {
	if method == "GET" || method == "HEAD" {
		return ""
	}
	return api.NotApplied
}

func TestEveryRouteRefusesUnknownParameters(t *testing.T) {
	forEachRoute(t, func(t *testing.T, _, method, path string) {
		f := newFixture(t)
		f.register("payments", "payments-1")
		defer f.wantNoWrite()()
		r := f.call(method, path+"?unknown=1", "{}")
		r.wantFailedWrite(api.CodeInvalidRequest, outcomeOf(method), "unknown")
		r.wantCommonHeaders()
	})
}

func TestDashboardFiles(t *testing.T) {
	f := newFixture(t)
	for path, contentType := range map[string]string{"/ui/?from=alert": "text/html", "/ui/main.js": "text/javascript"} {
		r := f.call("GET", path, "")
		r.wantHeader("Content-Type", contentType+"; charset=utf-8")
		r.wantHeader("Content-Security-Policy", ui.ContentSecurityPolicy)
	}
	for _, path := range []string{"/", "/ui"} {
		f.call("GET", path, "").wantHeader("Location", "ui/")
	}
}

func TestEveryRouteLimitsBody(t *testing.T) {
	forEachRoute(t, func(t *testing.T, name, method, path string) {
		limit := maxBody
		switch name {
		case "restore_snapshot":
			t.Skip("see TestSnapshotSizeIsLimited")
		case "batch", "heartbeats":
			limit = maxBatchBody
		}
		r := newFixture(t).call(method, path, strings.Repeat("x", limit+1))
		r.wantProblem(api.CodeTooLarge)
		r.wantCommonHeaders()
	})
}

func TestEveryWriteChecksBody(t *testing.T) {
	forEachRoute(t, func(t *testing.T, name, method, path string) {
		if (method != "PUT" && method != "POST") || name == "restore_snapshot" {
			t.Skip("the body is not JSON")
		}
		f := newFixture(t)
		f.register("payments", "payments-1")
		defer f.wantNoWrite()()
		for _, body := range []string{"", "null", "[]", "{", `{"unknown": 1}`, "{}{}", "\xff"} {
			if body == "" && (name == "init_cluster" || name == "transfer" || name == "heartbeat") {
				continue // The body is optional.
			}
			f.call(method, path, body).wantProblem(api.CodeInvalidRequest)
		}
		f.call(method, path, "{}", "Content-Type: text/plain").wantProblem(api.CodeUnsupportedMediaType)
		f.call(method, path, "{}", "Content-Encoding: gzip").wantProblem(api.CodeUnsupportedMediaType)
		f.call(method, path, "{}", "Sec-Fetch-Site: cross-site").wantProblem(api.CodeForbidden)
	})
}

func TestEverySuccessHasCommonHeaders(t *testing.T) {
	bodies := map[string]string{
		"register": minimalInstance, "register_as": minimalInstance, "report_health": `{"status": "healthy"}`,
		"set_maintenance": `{"enabled": true}`, "batch": batchBody(register2),
		"host_maintenance": `{"enabled": true}`, "set_policy": "{}",
		"abort_rollout": version2, "promote_rollout": version2, "retry_rollout": version2,
		"failed_start":     failedStartBody,
		"restore_snapshot": newFixture(t).get(api.PathSnapshot).wantStatus(200).Body.String(),
		"heartbeats":       `{"instances": [{"service": "payments", "id": "payments-1"}]}`,
	}
	forEachRoute(t, func(t *testing.T, name, method, path string) {
		if name == "watch" || name == "acknowledge" || name == "end_watch" {
			t.Skip("see TestWatchSendsStateAndChanges and TestDrainIgnoresEndedWatches")
		}
		if name == "create_token" || name == "revoke_token" || name == "certificate" {
			t.Skip("an insecure cluster has no tokens; see TestEveryRouteNeedsItsPermission")
		}
		f := newFixture(t)
		f.register("payments", "payments-1")
		f.setPolicy("payments")
		f.startRollout("payments")
		if name == "call_series" {
			path += "?service=payments"
		}
		r := f.call(method, path, bodies[name])
		if r.Code != 200 && r.Code != 201 && r.Code != 204 {
			t.Errorf("status %d: %s; want 200, 201 or 204", r.Code, r.Body)
		}
		r.wantCommonHeaders()
		if r.Code != 204 && name != "metrics" && name != "service_metrics" && name != "save_snapshot" &&
			name != "openapi" {
			r.wantHeader("Content-Type", api.TypeJSON)
		}
	})
}

func TestHeadHasHeadersOfGet(t *testing.T) {
	forEachRoute(t, func(t *testing.T, name, method, path string) {
		if method != "HEAD" {
			return
		}
		// Some responses have the current time, whose length varies.
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			f.register("payments", "payments-1")
			get, head := f.get(path), f.call("HEAD", path, "")
			head.wantStatus(get.Code)
			if name != "metrics" {
				head.wantHeader("Content-Length", get.Header().Get("Content-Length"))
			}
		})
	})
}

func TestInvalidPaths(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "payments-1")
	defer f.wantNoWrite()()
	for code, paths := range map[api.Code][]string{
		api.CodeNotFound: {
			"/ui/missing.js", "/ui/../ui.go",
			"//", "/v1", "/v2/services", "/V1/services", "//v1/services", "/v1//services", "/v1/services/",
			"/v1/services//",
			"/v1/./services", "/v1/x/../services", "/v1/s%65rvices", "/v1/services/a/", "/v1/services/a/instances/",
			"/v1/services//instances/a", instance1 + "/", instance1 + "/histories", "/v1/watches",
			"http://other.example/v1",
		},
		api.CodeInvalidRequest: {
			"/v1/services/..", "/v1/services/.", "/v1/services/%2e%2e", "/v1/services/.hidden",
			"/v1/services/..%2fcluster",
			"/v1/services/a%2f..%2fb", "/v1/services/a%252fb", "/v1/services/a%00", "/v1/services/a%0d%0ab",
			"/v1/services/a%20b",
			"/v1/services/a+b", "/v1/services/%ff", "/v1/services/gr%C3%B6%C3%9Fe", "/v1/services/a%5cb",
			"/v1/services/a/instances/..",
		},
	} {
		for _, path := range paths {
			r := f.get(path)
			r.wantProblem(code)
			r.wantHeader("Location", "")
			r.wantCommonHeaders()
		}
	}
	for path, code := range map[string]api.Code{
		"/v1/services/payments/instances/..":       api.CodeInvalidRequest,
		"/v1/services/../instances/a":              api.CodeInvalidRequest,
		"/v1/services/a/instances/%00":             api.CodeInvalidRequest,
		"/v1/services/a/instances/..%2f..%2fbatch": api.CodeInvalidRequest,
		"/v1/services//instances/a":                api.CodeNotFound,
		"//v1/services/a/instances/b":              api.CodeNotFound,
	} {
		f.call("PUT", path, minimalInstance).wantFailedWrite(code, api.NotApplied)
	}
}

func TestPathThatAProxyHasChangedIsExplained(t *testing.T) {
	f := newFixture(t)
	f.get("/v1/services/team/payments").wantProblem(api.CodeNotFound, "proxy", "%2F")
	f.get("/muster/v1/services").wantProblem(api.CodeNotFound, "proxy", "prefix")
}

func TestEncodedNamesInPath(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "a:1")
	f.get("/v1/services/payments/instances/a:1").wantStatus(200)
	f.get("/v1/services/p%61yments/instances/a%3A1").wantStatus(200)

	if i := f.put("team/payments", "rack/7", minimalInstance); i.Service != "team/payments" || i.ID != "rack/7" {
		t.Errorf("registered %q of service %q; want rack/7 of team/payments", i.ID, i.Service)
	}
	f.get("/v1/services/team%2Fpayments").wantStatus(200)
	f.call("DELETE", "/v1/services/team%2fpayments/instances/rack%2f7", "").wantStatus(200)

	longest := strings.Repeat("a", 128)
	f.put(longest, longest, minimalInstance)
	f.get("/v1/services/"+longest+"a").wantProblem(api.CodeInvalidRequest, "service", "128")
}

func TestMethodNotAllowed(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "payments-1")
	defer f.wantNoWrite()()
	for _, test := range []struct{ method, path, allow string }{
		{"POST", "/v1/services", "GET, HEAD"},
		{"DELETE", "/v1/services/payments", "GET, HEAD"},
		{"GET", "/v1/services/payments/instances", "POST"},
		{"POST", instance1, "GET, HEAD, PUT, DELETE"},
		{"PATCH", instance1, "GET, HEAD, PUT, DELETE"},
		{"OPTIONS", instance1, "GET, HEAD, PUT, DELETE"},
		{"GET", instance1 + "/health", "PUT"},
		{"POST", instance1 + "/maintenance", "PUT"},
		{"GET", "/v1/batch", "POST"},
		{"PUT", "/v1/cluster/self", "GET, HEAD"},
		{"POST", "/readyz", "GET, HEAD"},
		{"BREW", "/healthz", "GET, HEAD"},
	} {
		r := f.call(test.method, test.path, "")
		r.wantProblem(api.CodeMethodNotAllowed, test.method, test.allow)
		r.wantHeader("Allow", test.allow)
		r.wantCommonHeaders()
	}
	f.call("OPTIONS", "*", "").wantProblem(api.CodeNotFound)
}
