package main

import (
	"cmp"
	"io"
	"os/exec"
	"strings"
	"testing"
)

func TestCurl(t *testing.T) {
	const (
		node     = "http://127.0.0.1:7300"
		services = node + "/v1/services"
		instance = services + "/payments/instances/p1"
		jsonBody = " -H 'Content-Type: application/json' -d "
	)
	for line, want := range map[string]string{
		"services":                     "curl " + services,
		"why payments p1 --consistent": "curl '" + instance + "/history?consistency=linearizable'",
		"discover payments --tag v2 --meta a=b --consistent --status any": "curl '" + services +
			"/payments?consistency=linearizable&meta.a=b&status=any&tag=v2'",
		"register payments --address 10.0.0.7 --port 8080 --id p1 --tag v2 --check-http /health": "curl -X PUT " +
			instance + jsonBody + `'{"address":"10.0.0.7","port":8080,"tags":["v2"],"checks":[{"type":"http","path":"/health"}]}'`,
		"register payments --address a --port 1 --id p1 --check-https /up --check-tls-skip-verify": "curl -X PUT " + instance + jsonBody +
			`'{"address":"a","port":1,"checks":[{"name":"https","type":"http","path":"/up","tls":true,"tls_skip_verify":true}]}'`,
		"register a/b --address ::1 --port 80": "curl -X POST " + services + "/a%2Fb/instances" + jsonBody +
			`'{"address":"::1","port":80}'`,
		"deregister payments p1":            "curl -X DELETE " + instance,
		"deregister payments p1 --drain 5s": "curl -X DELETE '" + instance + "?drain=5s'",
		"health payments p1 unhealthy --output it's": "curl -X PUT " + instance + "/health" + jsonBody +
			`'{"status":"unhealthy","output":"it'\''s"}'`,
		"maintenance payments p1 off": "curl -X PUT " + instance + "/maintenance" + jsonBody +
			`'{"enabled":false}'`,
		"cluster --addr http://[::1]:7300,http://127.0.0.1:7310":   "curl --globoff 'http://[::1]:7300/v1/cluster'",
		"services --addr https://muster.example:443/ --timeout 1s": "curl https://muster.example:443/v1/services",
		"watch a b --zone eu": "curl -N -H 'Accept: application/x-ndjson' '" + node +
			"/v1/watch?service=a&service=b&zone=eu'",
		"snapshot save f":    "curl --fail-with-body -o f " + node + "/v1/cluster/snapshot",
		"snapshot restore f": "curl --fail-with-body -T f " + node + "/v1/cluster/snapshot",
	} {
		runCLI(t, process{}, line+" --curl").want(exitOK, want+"\n")
	}
}

func TestCurlCommandsWork(t *testing.T) {
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed")
	}
	addr := serveCluster(t)
	for _, test := range []struct {
		line string
		more []string
	}{
		{"register a/odd:one --address 10.0.0.7 --port 80 --id p1 --tag <b> --meta", []string{"note=$HOME `id` 'x' \\ & é"}},
		{"health a/odd:one p1 healthy --output", []string{"\"fine\"\n!"}},
		{"maintenance a/odd:one p1 on --reason", []string{"it's late"}},
	} {
		printed := run(t, addr, test.line, append(test.more, "--curl")...).wantSuccess().stdout
		script := strings.Replace(printed, "curl", "curl -sf", 1)
		if output, err := exec.CommandContext(t.Context(), "sh", "-c", script).CombinedOutput(); err != nil {
			t.Errorf("%s: %v %s", script, err, output)
		}
	}
	got := run(t, addr, "discover a/odd:one --status any -o json").stdout
	for _, value := range []string{"$HOME `id` 'x' \\\\ & é", "<b>", `\"fine\"\n!`, "it's late"} {
		if !strings.Contains(got, value) {
			t.Errorf("%s is missing in %s", value, got)
		}
	}
}

func TestCredentialIsOneSetting(t *testing.T) {
	// In the order of precedence. The value of each is its index.
	settings := []string{
		"--token-file=0", "--tls-dir=1", "MUSTER_TOKEN_FILE=2", "MUSTER_TOKEN=3", "MUSTER_TLS_DIR=4", "token-file: 5", "tls-dir: 6",
	}
	for combination := range 1 << len(settings) {
		var flags, file []string
		environ, want := []string{"MUSTER_TOKEN_FILE=", "MUSTER_TOKEN=", "MUSTER_TLS_DIR="}, ""
		for n, setting := range settings {
			switch {
			case combination&(1<<n) == 0:
				continue
			case strings.HasPrefix(setting, "--"):
				flags = append(flags, setting)
			case strings.HasPrefix(setting, envPrefix):
				environ = append(environ, setting)
			default:
				file = append(file, setting)
			}
			want = cmp.Or(want, setting[len(setting)-1:])
		}
		p := process{stdout: io.Discard, stderr: t.Output(), environ: func() []string { return environ }}
		p.run(t.Context(), append(flags, "version", "--config", writeConfig(t, file...)))
		c := p.connection.credentials
		if got := cmp.Or(c.TokenFile+string(c.Token), c.TLSDir); got != want {
			t.Errorf("%q, %q, %q: got the credential %q, want %q", flags, environ, file, got, want)
		}
	}
}
