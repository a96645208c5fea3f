package http

import (
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
)

func TestInvalidParameters(t *testing.T) {
	f := newPaymentsFixture(t)
	for query, detail := range map[string]string{
		"staus=any":                      "staus",
		"index=-1":                       "index",
		"passing":                        "passing",
		"Status=any":                     "Status",
		"zone=a&zone=b":                  "zone",
		"zone=":                          "zone",
		"tag=":                           "tag",
		"meta.=x":                        "meta.",
		"meta.x=1&meta.x=2":              "meta.x",
		"meta=x":                         "meta",
		"status=sick":                    "status",
		"status=warning":                 "status",
		"filter=zone+=+a":                "filter",
		"filter=nosuch+==+1":             "filter",
		"max_stale=2":                    "max_stale",
		"max_stale=-2s":                  "max_stale",
		"min_index=-1":                   "min_index",
		"min_index=abc":                  "min_index",
		"min_index=18446744073709551616": "min_index",
		"min_index=1&wait=soon":          "wait",
		"wait=1s":                        "min_index",
		"consistency=strong":             "consistency",
		"consistency=":                   "consistency",
		"a=%zz":                          "query",
		"a;b":                            "query",
	} {
		f.get("/v1/services/payments?"+query).wantProblem(api.CodeInvalidRequest, detail)
	}
	f.get("/v1/services?status=any").wantProblem(api.CodeInvalidRequest, "status")
	f.get(instance1+"?zone=a").wantProblem(api.CodeInvalidRequest, "zone")
}

func TestPreconditions(t *testing.T) {
	f := newFixture(t)
	const replacement = `{"address": "10.0.0.8", "port": 80}`
	for _, test := range []struct {
		method, body, header string
		status               int
	}{
		{"PUT", minimalInstance, `If-Match: "1"`, 412},
		{"PUT", minimalInstance, "If-None-Match: *", 201}, // at index 2, because a refused write has an entry too
		{"PUT", minimalInstance, "If-None-Match: *", 412},
		{"PUT", replacement, `If-Match: "9"`, 412},
		{"PUT", replacement, `If-Match: "2"`, 200}, // at index 5
		{"DELETE", "", `If-Match: "2"`, 412},
		{"DELETE", "", `If-Match: "5"`, 200},
	} {
		r := f.call(test.method, instance1, test.body, test.header).wantStatus(test.status)
		if test.status == 412 {
			r.wantFailedWrite(api.CodePreconditionFailed, api.NotApplied)
		}
	}
}

func TestInvalidPreconditions(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "payments-1")
	defer f.wantNoWrite()()
	for _, headers := range [][]string{
		{"If-Match: 1"}, {`If-Match: "1`}, {"If-Match: *"}, {`If-Match: W/"1"`}, {`If-Match: "1", "2"`},
		{`If-Match: "0"`},
		{`If-Match: "-1"`}, {`If-Match: ""`}, {`If-Match:`}, {`If-Match: "99999999999999999999"`},
		{`If-Match: "1"`, `If-Match: "2"`},
		{"If-None-Match: 1"}, {`If-None-Match: "1"`}, {"If-None-Match:"}, {"If-None-Match: *", "If-None-Match: *"},
		{`If-Match: "1"`, "If-None-Match: *"},
	} {
		f.call("PUT", instance1, minimalInstance, headers...).wantProblem(api.CodeInvalidRequest, "Match")
	}
	// These writes have no preconditions.
	for _, header := range []string{`If-Match: "1"`, "If-None-Match: *"} {
		f.call("PUT", instance1+"/health", `{"status": "healthy"}`, header).wantProblem(api.CodeInvalidRequest, "Match")
		f.call("PUT", instance1+"/maintenance", `{"enabled": true}`, header).
			wantProblem(api.CodeInvalidRequest, "Match")
		f.call("POST", "/v1/batch", batchBody(register2), header).wantProblem(api.CodeInvalidRequest, "Match")
	}
	f.call("DELETE", instance1, "", "If-None-Match: *").wantProblem(api.CodeInvalidRequest, "Match")
}

func TestIdempotencyKeyIsPassedToNode(t *testing.T) {
	f := newFixture(t)
	f.call("PUT", instance1, minimalInstance, "Idempotency-Key: k1").wantStatus(201)
	f.call("PUT", instance1, minimalInstance).wantStatus(200)
	if !slices.Equal(f.node.keys, []string{"k1", ""}) {
		t.Errorf("got the keys %q; want k1 and an empty one", f.node.keys)
	}
}

func TestInvalidIdempotencyKeys(t *testing.T) {
	f := newFixture(t)
	defer f.wantNoWrite()()
	for name, keys := range map[string][]string{
		"empty": {""}, "too long": {strings.Repeat("k", 65)}, "space": {"k 1"},
		"not ASCII": {"kä"}, "control character": {"k\x01"}, "two keys": {"k1", "k1"},
	} {
		t.Run(name, func(t *testing.T) {
			r, err := parseRequest("PUT", instance1, minimalInstance)
			if err != nil {
				t.Fatal(err)
			}
			r.Header[api.HeaderIdempotencyKey] = keys
			f.serve(r).wantFailedWrite(api.CodeInvalidRequest, api.NotApplied, api.HeaderIdempotencyKey)
		})
	}
	for path, method := range map[string]string{
		"/v1/cluster/leadership": "POST", "/v1/cluster/snapshot": "PUT", "/v1/cluster/nodes/n2": "DELETE",
	} {
		f.call(method, path, "", "Idempotency-Key: k1").wantProblem(api.CodeInvalidRequest, api.HeaderIdempotencyKey)
	}
	if len(f.node.membershipCalls) > 0 {
		t.Errorf("the node received %q; want nothing", f.node.membershipCalls)
	}
}
