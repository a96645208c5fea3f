package main

import (
	"encoding/json"
	"io"
	nethttp "net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
)

func TestDiscover(t *testing.T) {
	addr := serveCluster(t)
	run(t, addr, "services").want(exitOK, "SERVICE  INSTANCES  HEALTHY  CONDITION  TAGS\n")
	run(t, addr, "register payments --address 10.0.0.7 --port 8080 --id payments-1 --tag v2 --tag canary --zone eu-1a"+
		" --meta version=2.3.1 --meta note=a,b=c").wantSuccess()
	run(t, addr, "register payments --address ::1 --port 80 --weight 7 --check-tcp").wantSuccess()
	const (
		header   = "ID          ADDRESS        ZONE   WEIGHT  STATUS   TAGS\n"
		payments = "payments-1  10.0.0.7:8080  eu-1a  100     healthy  v2,canary\n"
	)
	for line, want := range map[string]string{
		"services": `
SERVICE   INSTANCES  HEALTHY  CONDITION  TAGS       DETAILS
payments  2          1        working    canary,v2  ::1:80 is starting
`,
		"services --tag v9": "SERVICE  INSTANCES  HEALTHY  CONDITION  TAGS\n",
		"discover payments": header + payments,
		"discover payments --status any --consistent": `
ID          ADDRESS        ZONE   WEIGHT  STATUS   TAGS       REASON
::1:80      [::1]:80       -      7       unknown  -          unknown
payments-1  10.0.0.7:8080  eu-1a  100     healthy  v2,canary  -
`,
		"discover payments --tag v2 --zone eu-1a --meta note=a,b=c": header + payments,
		"discover payments --status any --filter weight==7": `
ID      ADDRESS   ZONE  WEIGHT  STATUS   TAGS  REASON
::1:80  [::1]:80  -     7       unknown  -     unknown
`,
	} {
		run(t, addr, line).want(exitOK, want)
	}
	r := run(t, addr, "discover payments --tag v9")
	r.want(exitOK, "ID  ADDRESS  ZONE  WEIGHT  STATUS  TAGS\n")
	if want := "payments has no matching instances; use '--status any' to include " +
		"unhealthy instances and see why they are unhealthy\n"; r.stderr != want {
		t.Errorf("got %q, want %q", r.stderr, want)
	}
}

func TestServicesShowTheConditions(t *testing.T) {
	addr := serveCluster(t)
	for _, service := range []string{"Orders", "payments", "stock", "web"} {
		run(t, addr, "register "+service+" --address 127.0.0.1 --port 1 --id a").wantSuccess()
	}
	run(t, addr, "deregister stock a").wantSuccess()
	run(t, addr, "maintenance web a on").wantSuccess()
	request, _ := nethttp.NewRequest(nethttp.MethodDelete, addr+api.PathInstance("payments", "a")+"?exit_status=3", nil)
	response, err := nethttp.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	_ = response.Body.Close()

	r := run(t, addr, "services")
	r.want(exitOK, `
SERVICE   INSTANCES  HEALTHY  CONDITION    TAGS  DETAILS
Orders    1          1        working      -     -
payments  0          0        down         -     its last instance, a, crashed with status 3
web       1          0        maintenance  -     a in maintenance
`)
	if !strings.Contains(r.stderr, "payments is down: its last instance") {
		t.Errorf("got the hints %q, want one about payments", r.stderr)
	}
	run(t, addr, "services --zone a").want(exitOK, "SERVICE  INSTANCES  HEALTHY  CONDITION  TAGS\n")

	// JSON is the list of the API with further fields, so a program does not take payments for registered.
	var list struct {
		api.ServiceList
		Unregistered []api.ServiceCondition `json:"unregistered"`
	}
	output := run(t, addr, "services -o json").wantSuccess().stdout
	if err := json.Unmarshal([]byte(output), &list); err != nil {
		t.Fatal(err)
	}
	if len(list.Services) != 2 || list.Services[0].Healthy != 1 || len(list.Unregistered) != 1 ||
		!strings.Contains(output, `"condition": "maintenance"`) {
		t.Errorf("got %s, want two services with their conditions, and payments apart", output)
	}
}

func TestServicesAreUnknownOnANodeWithoutConditions(t *testing.T) {
	old := httptest.NewServer(nethttp.HandlerFunc(func(w nethttp.ResponseWriter, r *nethttp.Request) {
		w.Header().Set("Content-Type", api.TypeJSON)
		w.Header().Set(api.HeaderNode, "n1")
		if r.URL.Path == api.PathServices {
			_, _ = io.WriteString(w, `{"index": 7, "services": [{"name": "web", "healthy": 1, "modify_index": 7}]}`)
			return
		}
		w.WriteHeader(nethttp.StatusNotFound)
		_ = json.NewEncoder(w).Encode(api.NewProblem(api.CodeNotFound, "no such path"))
	}))
	defer old.Close()
	r := run(t, old.URL, "services").wantSuccess()
	if !strings.Contains(r.stdout, "unknown") || !strings.Contains(r.stderr, "until the nodes are upgraded") {
		t.Errorf("got %q with the hints %q, want an unknown condition and the reason", r.stdout, r.stderr)
	}
}

// JSON and YAML output must be the response of the API.
func TestFormatsMatchResponse(t *testing.T) {
	addr := serveCluster(t, withFixedAdmin)
	run(t, addr, "register payments --address 10.0.0.7 --port 8080 --id p1 --tag true --meta build=0123"+
		" --ttl 5m --check-http /health").wantSuccess()
	const instance = "/v1/services/payments/instances/p1"
	for line, path := range map[string]string{
		"why payments p1":                "/v1/transitions?service=payments&id=p1",
		"why payments --since 1h":        "/v1/transitions?service=payments",
		"discover payments --status any": "/v1/services/payments?status=any",
		"calls":                          "/v1/calls?window=1m",
		"cluster":                        "/v1/cluster",
		"register payments --address 10.0.0.7 --port 8080 --id p1 --zone eu": instance,
		"health payments p1 healthy":                                         instance,
		"maintenance payments p1 on":                                         instance,
	} {
		t.Run(line, func(t *testing.T) {
			for _, format := range []string{cli.FormatJSON, cli.FormatYAML} {
				got := run(t, addr, line+" -o "+format).wantSuccess().stdout
				response, err := nethttp.Get(addr + path)
				if err != nil {
					t.Fatal(err)
				}
				want, err := io.ReadAll(response.Body)
				_ = response.Body.Close()
				if err != nil {
					t.Fatal(err)
				}
				if diff := cmp.Diff(decode(t, cli.FormatJSON, string(want)), decode(t, format, got)); diff != "" {
					t.Errorf("%s (-response +output):\n%s", format, diff)
				}
			}
		})
	}
}
