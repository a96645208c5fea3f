package main

import (
	"io"
	nethttp "net/http"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/cmd/muster/internal/cli"
)

func TestDiscover(t *testing.T) {
	addr := serveCluster(t)
	run(t, addr, "services").want(exitOK, "SERVICE  INSTANCES  HEALTHY  TAGS\n")
	run(t, addr, "register payments --address 10.0.0.7 --port 8080 --id payments-1 --tag v2 --tag canary --zone eu-1a"+
		" --meta version=2.3.1 --meta note=a,b=c").wantSuccess()
	run(t, addr, "register payments --address ::1 --port 80 --weight 7 --check-tcp").wantSuccess()
	const (
		header   = "ID          ADDRESS        ZONE   WEIGHT  STATUS   TAGS\n"
		payments = "payments-1  10.0.0.7:8080  eu-1a  100     healthy  v2,canary\n"
	)
	for line, want := range map[string]string{
		"services": `
SERVICE   INSTANCES  HEALTHY  TAGS
payments  2          1        canary,v2
`,
		"services --tag v9": "SERVICE  INSTANCES  HEALTHY  TAGS\n",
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

// JSON and YAML output must be the response of the API.
func TestFormatsMatchResponse(t *testing.T) {
	addr := serveCluster(t, withFixedAdmin)
	run(t, addr, "register payments --address 10.0.0.7 --port 8080 --id p1 --tag true --meta build=0123"+
		" --ttl 5m --check-http /health").wantSuccess()
	const instance = "/v1/services/payments/instances/p1"
	for line, path := range map[string]string{
		"services":                       "/v1/services",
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
