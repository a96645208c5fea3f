package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/cmd/muster/internal/nodeadmin"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/server"
)

func TestTLSMistakes(t *testing.T) {
	t.Chdir(t.TempDir())
	for line, want := range map[string]string{
		"tls":                                   "init or issue",
		"tls init":                              "--node is required",
		"tls init --node n1=10.0.0.1:7300":      "without a scheme or port",
		"tls init --node ../n1":                 "directory name",
		"tls init --node n1 --node n1":          "duplicate name",
		"tls init --node operator":              "duplicate name",
		"tls init --node n1 --cluster Prod":     "--cluster",
		"tls init --node n1 --addr a:1":         "has no effect",
		"tls init --node n1 --expires 0d":       "must be a positive number",
		"tls init --node n1=0.0.0.0":            "unspecified address",
		"tls init --node n1=10.0.0.256":         "invalid host",
		"tls init --node n1 --expires 999999d":  "such as 90d",
		"tls issue":                             "--node, --operator or --services is required",
		"token revoke muster_SECRET":            "invalid token ID",
		"services --token-file muster_SECRET":   "token secret",
		"server --data-dir d --token-file file": "has no effect",
	} {
		r := run(t, "", line)
		if r.wantError(exitUsage, want); strings.Contains(r.stderr, "SECRET") {
			t.Errorf("%s: the error has the secret: %s", line, r.stderr)
		}
	}
	if files, _ := os.ReadDir("."); len(files) > 0 {
		t.Errorf("the mistakes have left %v", files)
	}
	run(t, "", "services --ca-file missing").wantError(exitFailed, "CA certificate: open missing")
	run(t, "", "tls issue --node n1").wantError(exitFailed, "muster tls init")
	run(t, "", "tls init --node n1").wantSuccess()
	run(t, "", "tls init --node n2").wantError(exitFailed, "nothing was changed")
}

func TestTLSInitIgnoresTheFormatOfOtherCommands(t *testing.T) {
	t.Chdir(t.TempDir())
	p := program{environ: func() []string { return []string{"MUSTER_FORMAT=json"} }}
	if got := runCLI(t, p, "tls init --node n1").wantSuccess().stdout; !strings.Contains(got, "pki/ca.key") {
		t.Errorf("got %q, want the list of the files", got)
	}
}

func TestServerCheck(t *testing.T) {
	t.Chdir(t.TempDir())
	run(t, "", "tls init --node n1").wantSuccess()
	inUse := listen(t).Addr().String() // as while the node runs
	check := "server --check --node-id n1 --data-dir data --tls-dir pki/n1 --http-addr " + inUse +
		" --pprof-addr " + inUse
	for flags, warns := range map[string]bool{
		"": false, " --dns-addr 127.0.0.1:53": true, " --dns-addr 127.0.0.1:53 --public a": false,
	} {
		r := run(t, "", check+flags)
		if r.status != exitOK || !strings.Contains(r.stdout, "are valid") ||
			strings.Contains(r.stderr, "no service is public") != warns {
			t.Errorf("%q: got %+v", flags, r)
		}
	}
	run(t, "", check+" --public a --dns-addr "+inUse).wantError(exitUsage, "are both")
	run(t, "", check+" --public a --dns-addr 192.0.2.77:53").wantError(exitFailed, "not an address of this machine")
	run(t, "", check+" --insecure").wantError(exitUsage, "mutually exclusive")
	testutil.Concatenate(t, "pki/n1/tls.key", "pki/operator/tls.key")
	run(t, "", check).wantError(exitFailed, "tls.key")
	if _, err := os.Stat("data"); err == nil {
		t.Error("the check has created the data directory")
	}
}

func TestSecureCluster(t *testing.T) {
	t.Chdir(t.TempDir())
	issued := run(t, "", "tls init --node n1=127.0.0.1 --expires 10d").wantSuccess()
	s, err := server.Start(t.Context(), server.Config{
		ID: "n1", DataDir: "data", TLSDir: "pki/n1", HTTPAddr: "127.0.0.1:0", PeerAddr: "127.0.0.1:0",
		GossipAddr: "127.0.0.1:0",
	})
	if err != nil {
		t.Fatal(err)
	}
	defer nodeadmin.CloseNode(t.Context(), s)
	eventually(t, s.Ready)
	const operator, shop = " --tls-dir pki/operator", " --ca-file pki/ca.crt --token-file shop.token"
	addr := s.HTTPAddr()
	eventually(t, func() error { // The log is idle only after the node has recorded its start.
		if history := run(t, addr, "why"+operator).stdout; !strings.Contains(history, "n1") {
			return fmt.Errorf("the history lacks the start of the node: %s", history)
		}
		return nil
	})

	var created api.CreatedToken
	testutil.WriteFile(t, "config.yaml", "tls-dir: pki/operator")
	withStrayVariable := program{environ: func() []string {
		return []string{"MUSTER_ADDR=" + addr, "MUSTER_CONFIG=config.yaml", "MUSTER_OPERATOR=true"}
	}}
	output := runCLI(t, withStrayVariable, "token create shop --write shop --read pay* --expires 1h -o json").
		wantSuccess().stdout
	if err := json.Unmarshal([]byte(output), &created); err != nil {
		t.Fatal(err)
	}
	testutil.WriteFile(t, "shop.token", created.Secret+"\n")
	run(t, addr, "register shop --address 127.0.0.1 --port 80"+shop).wantSuccess()
	fromEnvironment := program{environ: func() []string {
		return []string{"MUSTER_ADDR=" + addr, "MUSTER_CA_FILE=pki/ca.crt", "MUSTER_TOKEN=" + created.Secret}
	}}
	for want, r := range map[string]result{
		`"token_id": "` + created.ID + `"`:   runCLI(t, fromEnvironment, "why shop -o json"),
		"started [by token shop]":            runCLI(t, fromEnvironment, "why shop"),
		"write shop; read pay*":              runCLI(t, fromEnvironment, "token list"+operator),
		"the certificate of n1 expires":      run(t, addr, "doctor"+operator),
		"127.0.0.1, muster://muster/node/n1": issued,
		"for shop expires":                   run(t, addr, "doctor"+operator),
		"gossip_keys":                        run(t, addr, "cluster -o json"+operator),
		"in --tls-dir expires":               run(t, addr, "doctor"+operator),
	} {
		if !strings.Contains(r.wantSuccess().stdout, want) || strings.Contains(r.stdout, created.Secret) {
			t.Errorf("want %q and no secret in\n%s", want, r.stdout)
		}
	}
	if got := run(t, addr, "cluster -o json"+shop).wantSuccess().stdout; strings.Contains(got, "gossip_keys") {
		t.Errorf("a client that is no operator gets the TLS status: %s", got)
	}

	run(t, "https://"+addr, "services").wantError(exitUnreachable, "--ca-file")
	run(t, "http://"+addr, "services").wantError(exitUnreachable, "use https://")
	run(t, addr, "services --ca-file pki/ca.crt").wantError(exitDenied, "--token-file")
	run(t, addr, "doctor --ca-file pki/ca.crt").wantError(exitDenied, "--token-file")
	run(t, addr, "doctor"+shop).wantError(exitDenied, "lacks the operator permission")
	run(t, addr, "discover orders"+shop).wantError(exitDenied, "read permission for service orders", "--read orders")
	run(t, addr, "register orders --address 127.0.0.1 --port 80 --ttl 5s --keep"+shop).
		wantError(exitDenied, "write permission for service orders")
	run(t, addr, "run orders --port 1"+shop+" -- true").wantError(exitOK, "write permission for service orders")

	wantNoWrite(t, addr, operator, func() {
		const allowed = "owner: a\ninstances:\n- {service: shop, address: localhost, port: 1}\n"
		for more, want := range map[string]string{
			"- {service: orders, address: localhost, port: 2}":                      "--write orders",
			"- {service: shop, address: localhost, port: 2, checks: [{type: tcp}]}": "--checks",
			"policies: {shop: {timeout: 1s}, payments: {}}":                         "--write payments",
			"policies: {shop: {access: {allow: [a]}}}":                              "--operator",
		} {
			applyText(t, addr, allowed+more, shop).wantError(exitDenied, "line 4", want)
		}
	})

	testutil.WriteFile(t, "reader.token", run(t, addr, "token create reader --read *"+operator).wantSuccess().stdout)
	applyText(t, addr, databases, "--ca-file pki/ca.crt --token-file reader.token --dry-run").wantOutput("3 changes")

	watch := start(t, addr, "watch shop"+shop)
	watch.stdout.waitFor(t, "present")
	run(t, addr, "token revoke "+created.ID+operator).wantSuccess()
	watch.wantStatus(exitDenied)
	run(t, addr, "register shop --address 127.0.0.1 --port 81 --ttl 5s --keep"+shop).wantError(exitDenied, "revoked")
	run(t, addr, "token revoke "+created.ID+operator).wantError(exitNotFound, "already have been revoked")
}

// Slow: three nodes form a cluster over real sockets.
func TestDevSecure(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	c := startCLI(t, program{environ: os.Environ, startNode: nodeadmin.StartNode}, "dev --http-port 0 --secure")
	c.stdout.waitFor(t, "Ctrl-C")
	var environment []string
	examples := regexp.MustCompile(`(?m)^  (export|muster) (.*)$`).FindAllStringSubmatch(c.stdout.String(), -1)
	for _, example := range examples {
		switch {
		case example[1] == "export":
			environment = strings.Fields(example[2])
		default:
			eventually(t, func() error { // A follower may be behind.
				if r := runCLI(t, program{environ: func() []string { return environment }},
					example[2]); r.status != exitOK {
					return errors.New(r.stderr)
				}
				return nil
			})
		}
	}
	if len(examples) != 6 {
		t.Errorf("got the examples %q, want 6", examples)
	}
	c.stop(exitOK)
	wantNoTemporaryFiles(t)
}

func TestTLSInitWritesTheSettingsOfEachMachine(t *testing.T) {
	t.Chdir(t.TempDir())
	run(t, "", "tls init --node n1=muster.internal,10.0.0.1 --node n2=fd00::2,10.0.0.2").wantSuccess()
	for path, wants := range map[string][]string{
		"pki/n1/muster.yaml": {`http-addr: "10.0.0.1:7300"`, `join: ["10.0.0.1:7302", "[fd00::2]:7302"]`},
		"pki/n2/muster.yaml": {`node-id: "n2"`, `peer-addr: "[fd00::2]:7301"`, `gossip-addr: "[fd00::2]:7302"`},
		"pki/n2/client.env":  {"\nMUSTER_ADDR=10.0.0.1:7300,[fd00::2]:7300\n"},
	} {
		text, _ := os.ReadFile(path)
		for _, want := range wants {
			if !strings.Contains(string(text), want) {
				t.Errorf("%s lacks %q:\n%s", path, want, text)
			}
		}
	}

	// The check needs addresses of this machine.
	run(t, "", "tls init --dir local --node n1=127.0.0.1").wantSuccess()
	const check = "server --check --config local/n1/muster.yaml --data-dir data --tls-dir local/n1"
	if r := run(t, "", check); !strings.Contains(r.stdout, "for node n1 are valid") {
		t.Errorf("the node refuses its settings: %s", r.stderr)
	}
}

func TestTLSInitWritesNoSettingsIfANodeHasNoIPAddress(t *testing.T) {
	t.Chdir(t.TempDir())
	run(t, "", "tls init --node n1=10.0.0.1 --node n2=n2.internal").wantSuccess()
	if _, err := os.Stat("pki/n1/muster.yaml"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("got %v, want no settings, because the list of the nodes would be incomplete", err)
	}
}
