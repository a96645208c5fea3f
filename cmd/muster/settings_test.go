package main

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/cmd/muster/internal/nodeadmin"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/server"
)

// serverConfig runs a server with an environment and a line of flags, and returns the configuration of its node.
func serverConfig(t *testing.T, environ []string, flags string) (server.Config, result) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var config server.Config
	var stdout, stderr buffer
	p := program{
		stdout: &stdout, stderr: &stderr,
		environ: func() []string { return environ },
		startNode: func(_ context.Context, c server.Config) (nodeadmin.RunningServer, error) {
			config = c
			cancel()
			return newStubServer(), nil
		},
	}
	line := "server --http-addr 127.0.0.1:0 --peer-addr 127.0.0.1:0 --gossip-addr 127.0.0.1:0 " + flags
	status := p.run(ctx, strings.Fields(line))
	return config, result{t, status, stdout.String(), stderr.String()}
}

func writeConfig(t *testing.T, lines ...string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "muster.yaml")
	if err := os.WriteFile(path, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestSettingsPrecedence(t *testing.T) {
	file := writeConfig(t, "data-dir: file", "zone: file", "node-id: file", "datacenter: file", "raft-multiplier: 5")
	environ := []string{
		"MUSTER_ZONE=environment", "MUSTER_NODE_ID=environment", "MUSTER_DATACENTER=", "MUSTER_UNKNOWN=x",
		"MUSTER_ADDR=http://elsewhere:7300", "MUSTER_TIMEOUT=1s", // of client commands
	}
	c, r := serverConfig(t, environ, "--config "+file+" --node-id flag")
	r.want(exitOK, "")
	if c.ID != "flag" || c.Zone != "environment" || c.DataDir != "file" || c.Datacenter != "file" ||
		c.RaftMultiplier != 5 {
		t.Errorf("got %+v, want that flags override the environment, and the environment overrides the file", c)
	}
}

func TestSettingsOfAllTypes(t *testing.T) {
	want := server.Config{
		DataDir: "d", Join: []string{"a:1", "b:2"}, BootstrapExpect: 3, AllowStaleStart: true,
		Meta: map[string]string{"rack": "a1", "row": "07"}, DiskReserve: 64 << 10,
		CheckAllow: []netip.Prefix{
			netip.MustParsePrefix("10.1.0.0/16"), netip.MustParsePrefix("169.254.7.7/32"),
			netip.MustParsePrefix("fd00::/8"),
		},
	}
	for source, test := range map[string]struct {
		environ []string
		flags   string
	}{
		"flags": {nil,
			"--data-dir d --join a:1 --join b:2 --bootstrap-expect 3 --allow-stale-start --node-meta rack=a1" +
				" --node-meta row=07 --disk-reserve 64KiB --check-allow 10.1.0.0/16,169.254.7.7 " +
				"--check-allow fd00::/8"},
		"environment": {[]string{
			"MUSTER_DATA_DIR=d", "MUSTER_JOIN=a:1,b:2", "MUSTER_BOOTSTRAP_EXPECT=3", "MUSTER_ALLOW_STALE_START=true",
			"MUSTER_NODE_META=rack=a1,row=07", "MUSTER_DISK_RESERVE=65536",
			"MUSTER_CHECK_ALLOW=10.1.0.0/16, 169.254.7.7,fd00::/8",
		}, ""},
		"file": {nil, "--config " + writeConfig(t, "data-dir: d", "join:", "  - a:1", "  - b:2", "bootstrap-expect: 3",
			"allow-stale-start: true", "node-meta:", "  rack: a1", "  row: 07", "zone:", "disk-reserve: 64 KiB",
			"check-allow:", "  - 10.1.0.0/16", "  - 169.254.7.7", "  - fd00::/8")},
		"file with strings": {[]string{"MUSTER_CONFIG=" + writeConfig(t,
			"data-dir: d", "join: a:1,b:2", "bootstrap-expect: '3'",
			"allow-stale-start: 1", "node-meta: rack=a1,row=07", "disk-reserve: 65536",
			"check-allow: 10.1.0.0/16,169.254.7.7,fd00::/8")}, ""},
	} {
		t.Run(source, func(t *testing.T) {
			got, r := serverConfig(t, test.environ, test.flags)
			r.want(exitOK, "")
			got = server.Config{
				DataDir: got.DataDir, Join: got.Join, BootstrapExpect: got.BootstrapExpect,
				AllowStaleStart: got.AllowStaleStart,
				Meta:            got.Meta, DiskReserve: got.DiskReserve, CheckAllow: got.CheckAllow,
				CheckDeny: got.CheckDeny,
			}
			if diff := cmp.Diff(want, got, cmpopts.EquateComparable(netip.Prefix{})); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestSettingsErrorsHavePosition(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "muster.yaml")
	for name, test := range map[string]struct {
		file    string // lines separated by |
		environ string
		message string
	}{
		"unknown key": {
			"# comment|data-dir: d|data-dri: e", "", "muster.yaml, line 3: data-dri: unknown key",
		},
		"underscore":     {"data_dir: d", "", "line 1: data_dir: unknown key; did you mean data-dir?"},
		"client setting": {"status: any", "", "line 1: status: unknown key"},
		"config in file": {
			"config: other.yaml", "", "line 1: config: --config can only be set on the command line",
		},
		"flag that is no setting": {"check: true", "", "line 1: check: --check can only be set on the command line"},
		"duplicate key":           {"zone: a||zone: b", "", "line 3: zone is already set on line 1"},
		"list as document":        {"- zone", "", "line 1: expected settings"},
		"two documents":           {"zone: a|---|zone: b", "", "more than one YAML document"},
		"invalid YAML":            {"zone: [a", "", "line 1"},
		"nested map": {
			"node-meta:|  a:|    b: c", "", "line 2: node-meta: map values must be scalars",
		},
		"list for string": {"zone: [a, b]", "", "line 1: zone: must be a single value (string)"},
		"map for string":  {"zone: {a: b}", "", "line 1: zone: must be a single value (string)"},
		"number in file":  {"bootstrap-expect: three", "", `line 1: bootstrap-expect: invalid value "three"`},
		"number in environ": {"", "MUSTER_BOOTSTRAP_EXPECT=three",
			`MUSTER_BOOTSTRAP_EXPECT: invalid value "three": must be a decimal integer`},
		"pair in environ": {
			"", "MUSTER_NODE_META=a=b,c", `MUSTER_NODE_META: invalid value "c": must have the form key=value`,
		},
		"missing file": {"", "MUSTER_CONFIG=" + missing, missing + ": no such file"},
	} {
		t.Run(name, func(t *testing.T) {
			flags := ""
			if test.file != "" {
				flags = "--config " + writeConfig(t, strings.Split(test.file, "|")...)
			}
			_, r := serverConfig(t, []string{test.environ}, flags)
			r.wantError(exitUsage, test.message)
		})
	}
}

func TestEmptyConfigFile(t *testing.T) {
	for _, text := range []string{"", "# comment", "---"} {
		c, r := serverConfig(t, nil, "--data-dir d --config "+writeConfig(t, text))
		r.want(exitOK, "")
		if c.Datacenter != "dc1" {
			t.Errorf("%q: datacenter %q, want the default", text, c.Datacenter)
		}
	}
}

func TestClientSettingsFromFile(t *testing.T) {
	file := writeConfig(t, "addr:", "  - "+unusedAddress(t), "  - "+serveCluster(t), "format: json", "timeout: 5s")
	runCLI(t, program{}, "services --config "+file).want(exitOK, "{\n  \"index\": 0,\n  \"services\": []\n}\n")
}

func TestSharedConfigFile(t *testing.T) {
	addr := serveCluster(t)
	run(t, addr, "register payments --address 10.0.0.7 --port 80 --zone eu-1b").wantSuccess()
	dir := filepath.Join(t.TempDir(), "missing")
	file := writeConfig(t, "data-dir: "+dir, "join: [127.0.0.2:7302]", "node-meta: {rack: a1}", "zone: eu-1a",
		"addr: "+addr)
	environ := []string{"MUSTER_CONFIG=" + file}
	p := program{environ: func() []string { return environ }}
	if got := runCLI(t, p, "discover payments").wantSuccess().stdout; !strings.Contains(got, "10.0.0.7:80") {
		t.Errorf("the zone of the server is a filter, want the instance: %s", got)
	}
	runCLI(t, p, "recover").wantError(exitUsage, "--data-dir is required")
	runCLI(t, p, "recover --config "+file).wantError(exitUsage, "--config has no effect")
	if i := instanceOfRun(t, environ, "--port 1"); i.Zone != "" {
		t.Errorf("muster run has taken the zone %q of the server from the shared file", i.Zone)
	}
	c, r := serverConfig(t, environ, "")
	r.want(exitOK, "")
	if c.DataDir != dir || c.Zone != "eu-1a" {
		t.Errorf("got %+v, want the data directory and the zone of the file", c)
	}

	if i := instanceOfRun(t, nil, "--port 1 --config "+file); i.Zone != "eu-1a" {
		t.Errorf("got the zone %q, want that in the file for this command", i.Zone)
	}
	environ = []string{"MUSTER_CONFIG=" + writeConfig(t, "data-dri: d")}
	for _, line := range []string{"services", "version", "server"} {
		runCLI(t, p, line).wantError(exitUsage, "line 1: data-dri: unknown key")
	}
}

func TestVariablesOfServiceLinksAreIgnored(t *testing.T) {
	environ := []string{
		"MUSTER_PORT=tcp://10.96.0.5:7300", "MUSTER_HTTP_PORT=tcp://[fd00::5]:7300",
		"MUSTER_WATCH_PORT=udp://10.96.0.6:53",
		"MUSTER_SERVICE_HOST=10.96.0.5", "MUSTER_SERVICE_PORT=7300", "MUSTER_PORT_7300_TCP_ADDR=10.96.0.5",
	}
	if i := instanceOfRun(t, environ, "--config "+writeConfig(t, "port: 8080")); i.Port != 8080 {
		t.Errorf("got the port %d, want that of the file", i.Port)
	}
	p := program{environ: func() []string { return []string{"MUSTER_PORT=http"} }}
	runCLI(t, p, "run web -- true").wantError(exitUsage, "MUSTER_PORT")
}

// instanceOfRun returns the instance that muster run registers with an environment and a line of flags.
func instanceOfRun(t *testing.T, environ []string, flags string) *registry.Instance {
	t.Helper()
	addr := serveCluster(t)
	wait, exit := exitOnRequest(t)
	p := program{environ: func() []string { return environ }}
	c := startCLI(t,
		p, "run web --id w1 --address 127.0.0.1 --watch-port=false --addr "+addr+" "+flags+" -- sh -c", wait)
	waitForInstance(t, addr, "web", "w1", true)
	instance := findInstance(t, addr, "web", "w1")
	exit()
	c.wantStatus(exitOK)
	return instance
}

func TestVariablesDoNotChangeSingleRequests(t *testing.T) {
	environ := []string{"MUSTER_ZONE=eu-1a", "MUSTER_TAG=v2", "MUSTER_STATUS=any", "MUSTER_FORCE=true"}
	for _, line := range []string{
		"services", "discover web", "watch web", "register web --address 127.0.0.1 --port 80", "cluster remove n2",
		"cluster init",
	} {
		want := requestsOf(t, nil, line)
		if got := requestsOf(t, environ, line); got != want || got == "" {
			t.Errorf("%s: got the requests\n%swant the same as without variables:\n%s", line, got, want)
		}
	}
}

// The flags that can come from the environment or a file. Add a flag only if its command keeps running, and if it does
// not confirm, force or remove anything; see [cli.AddSettings].
const commonSettings = "addr ca-file format timeout tls-dir token-file"

var settingsOfCommands = map[string]string{
	"muster server": `advertise-gossip advertise-http advertise-peer allow-stale-start allowed-host bootstrap-expect
		check-allow check-deny data-dir datacenter dead-after disk-reserve dns-addr dns-domain dns-ttl gossip-addr
		http-addr insecure join log-format log-level node-id node-meta nonvoter peer-addr pprof-addr public
		raft-multiplier service-cert-ttl snapshot-threshold tls-dir trailing-logs trusted-proxy zone`,
	"muster proxy": `allowed-host cache-file caller identity identity-dir identity-socket ingress listen log-format
		log-level metrics-addr pprof-addr stop-timeout strategy tcp zone`,
	"muster run": `address allow-plain allowed-host check-grpc check-http check-https check-tcp check-tls-skip-verify
		deregister-after drain forward id identity identity-dir identity-socket interval meta mtls port pprof-addr proxy
		proxy-cache-file proxy-listen proxy-metrics-addr proxy-strategy proxy-tcp
		ready-addr shutdown-delay stop-signal tag ttl watch-port weight zone`,
	"muster sync cluster": "allowed-host from from-ca-file from-token-file log-format log-level metrics-addr service",
	"muster sync consul":  "allowed-host from from-ca-file from-token-file log-format log-level metrics-addr service",
	"muster sync kubernetes": `allowed-host from from-ca-file from-token-file log-format log-level metrics-addr
		service`,
	"muster sync docker": "address allowed-host host-name log-format log-level metrics-addr",
}

// listedSettings returns the settings among the flags that a command defines itself.
func listedSettings(cmd *cobra.Command) []string {
	if !cmd.HasParent() {
		return strings.Fields(commonSettings)
	}
	return strings.Fields(settingsOfCommands[cmd.CommandPath()])
}

func TestOnlyListedFlagsComeFromTheEnvironmentOrAFile(t *testing.T) {
	root := newTree()
	forEachCommand(root, func(cmd *cobra.Command) {
		check := func(f *pflag.Flag, want bool) {
			variable := "MUSTER_" + strings.ToUpper(strings.ReplaceAll(f.Name, "-", "_"))
			if got := isLoaded(t, cmd, f.Name, variable+"=1"); got != want {
				t.Errorf("%s takes --%s from the environment: %t, want %t", cmd.CommandPath(), f.Name, got, want)
			}
			if got := isLoaded(t, cmd, f.Name, "MUSTER_CONFIG="+writeConfig(t, f.Name+": 1")); got && !want {
				t.Errorf("%s takes --%s from a file, want it only on the command line", cmd.CommandPath(), f.Name)
			}
		}
		listed := listedSettings(cmd)
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			check(f, slices.Contains(listed, f.Name))
		})
		cmd.InheritedFlags().VisitAll(func(f *pflag.Flag) {
			isListed := slices.Contains(strings.Fields(commonSettings), f.Name)
			check(f, isListed && cli.TakesFlag(cmd, f))
		})
	})
}

// forEachCommand visits a command and all commands below it, also hidden ones.
func forEachCommand(cmd *cobra.Command, visit func(*cobra.Command)) {
	visit(cmd)
	for _, sub := range cmd.Commands() {
		forEachCommand(sub, visit)
	}
}

// isLoaded reports whether a new process with one variable tries to set a flag of a command.
// The value need not be valid.
func isLoaded(t *testing.T, like *cobra.Command, flag, variable string) bool {
	t.Helper()
	cmd := newCommand(t, like.CommandPath(), variable)
	_ = prepare(cmd)
	return cmd.Flags().Changed(flag)
}

func TestServerFlags(t *testing.T) {
	help := runCLI(t, program{}, "server --help").wantSuccess().stdout
	for _, name := range []string{
		"node-id", "data-dir", "http-addr", "peer-addr", "gossip-addr", "advertise-http", "advertise-peer",
		"advertise-gossip", "join", "bootstrap-expect", "nonvoter", "allow-stale-start", "raft-multiplier", "zone",
		"datacenter", "node-meta", "check-allow", "check-deny", "log-level", "log-format", "config",
	} {
		if !strings.Contains(help, "--"+name+" ") {
			t.Errorf("--%s is missing", name)
		}
	}
	for name := range strings.FieldsSeq(commonSettings) {
		if name != "tls-dir" && strings.Contains(help, "--"+name+" ") {
			t.Errorf("--%s has no effect on a server, but is in the help", name)
		}
	}
	for _, name := range []string{"snapshot-threshold", "trailing-logs"} {
		if strings.Contains(help, name) {
			t.Errorf("--%s is only for tests, but is in the help", name)
		}
	}
	if !strings.Contains(help, `(default "127.0.0.1:7300")`) {
		t.Error("--http-addr has another default than documented")
	}
}

func TestInvalidNetworks(t *testing.T) {
	for text, want := range map[string]string{
		"10.0.0.0/33":  `"10.0.0.0/33" is not an IP address or a CIDR range`,
		"intranet":     `"intranet" is not an IP address or a CIDR range such as 10.0.0.0/8`,
		"10.0.0.1/8":   "10.0.0.1/8 has host bits set; use 10.0.0.0/8 for the network",
		"fe80::1%eth0": `"fe80::1%eth0" is not an IP address or a CIDR range`,
	} {
		_, r := serverConfig(t, nil, "--data-dir d --check-deny "+text)
		r.wantError(exitUsage, want)
	}
}
