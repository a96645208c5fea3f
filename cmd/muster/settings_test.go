package main

import (
	"context"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/musterhq/muster/server"
)

// serverConfig runs a server with an environment and a line of flags, and returns the configuration of its node.
func serverConfig(t *testing.T, environ []string, flags string) (server.Config, result) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var config server.Config
	var stdout, stderr buffer
	p := process{
		stdout: &stdout, stderr: &stderr,
		environ: func() []string { return environ },
		startNode: func(_ context.Context, c server.Config) (runningServer, error) {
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
	if c.ID != "flag" || c.Zone != "environment" || c.DataDir != "file" || c.Datacenter != "file" || c.RaftMultiplier != 5 {
		t.Errorf("got %+v, want that flags override the environment, and the environment overrides the file", c)
	}
}

func TestSettingsOfAllTypes(t *testing.T) {
	want := server.Config{
		DataDir: "d", Join: []string{"a:1", "b:2"}, BootstrapExpect: 3, AllowStaleStart: true,
		Meta: map[string]string{"rack": "a1", "row": "07"}, DiskReserve: 64 << 10,
		CheckAllow: []netip.Prefix{
			netip.MustParsePrefix("10.1.0.0/16"), netip.MustParsePrefix("169.254.7.7/32"), netip.MustParsePrefix("fd00::/8"),
		},
	}
	for source, test := range map[string]struct {
		environ []string
		flags   string
	}{
		"flags": {nil, "--data-dir d --join a:1 --join b:2 --bootstrap-expect 3 --allow-stale-start --node-meta rack=a1" +
			" --node-meta row=07 --disk-reserve 64KiB --check-allow 10.1.0.0/16,169.254.7.7 --check-allow fd00::/8"},
		"environment": {[]string{
			"MUSTER_DATA_DIR=d", "MUSTER_JOIN=a:1,b:2", "MUSTER_BOOTSTRAP_EXPECT=3", "MUSTER_ALLOW_STALE_START=true",
			"MUSTER_NODE_META=rack=a1,row=07", "MUSTER_DISK_RESERVE=65536", "MUSTER_CHECK_ALLOW=10.1.0.0/16, 169.254.7.7,fd00::/8",
		}, ""},
		"file": {nil, "--config " + writeConfig(t, "data-dir: d", "join:", "  - a:1", "  - b:2", "bootstrap-expect: 3",
			"allow-stale-start: true", "node-meta:", "  rack: a1", "  row: 07", "zone:", "disk-reserve: 64 KiB",
			"check-allow:", "  - 10.1.0.0/16", "  - 169.254.7.7", "  - fd00::/8")},
		"file with strings": {[]string{"MUSTER_CONFIG=" + writeConfig(t, "data-dir: d", "join: a:1,b:2", "bootstrap-expect: '3'",
			"allow-stale-start: 1", "node-meta: rack=a1,row=07", "disk-reserve: 65536",
			"check-allow: 10.1.0.0/16,169.254.7.7,fd00::/8")}, ""},
	} {
		t.Run(source, func(t *testing.T) {
			got, r := serverConfig(t, test.environ, test.flags)
			r.want(exitOK, "")
			got = server.Config{
				DataDir: got.DataDir, Join: got.Join, BootstrapExpect: got.BootstrapExpect, AllowStaleStart: got.AllowStaleStart,
				Meta: got.Meta, DiskReserve: got.DiskReserve, CheckAllow: got.CheckAllow, CheckDeny: got.CheckDeny,
			}
			if diff := cmp.Diff(want, got, cmpopts.EquateComparable(netip.Prefix{})); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestSettingsErrorsHavePosition(t *testing.T) {
	for name, test := range map[string]struct {
		file    string // lines separated by |
		environ string
		message string
	}{
		"unknown key":      {"# comment|data-dir: d|data-dri: e", "", "muster.yaml, line 3: data-dri: unknown key"},
		"underscore":       {"data_dir: d", "", "line 1: data_dir: unknown key, did you mean data-dir?"},
		"client setting":   {"status: any", "", "line 1: status: unknown key"},
		"config in file":   {"config: other.yaml", "", "line 1: config: unknown key"},
		"duplicate key":    {"zone: a||zone: b", "", "line 3: zone is already set in line 1"},
		"list as document": {"- zone", "", "line 1: expected settings"},
		"two documents":    {"zone: a|---|zone: b", "", "more than one YAML document"},
		"invalid YAML":     {"zone: [a", "", "line 1"},
		"nested map":       {"node-meta:|  a:|    b: c", "", "line 2: node-meta: a map can only contain single values"},
		"list for string":  {"zone: [a, b]", "", "line 1: zone: must be a single value (string)"},
		"map for string":   {"zone: {a: b}", "", "line 1: zone: must be a single value (string)"},
		"number in file":   {"bootstrap-expect: three", "", `line 1: bootstrap-expect: invalid value "three"`},
		"number in environ": {"", "MUSTER_BOOTSTRAP_EXPECT=three",
			`MUSTER_BOOTSTRAP_EXPECT: invalid value "three": must be a whole decimal number`},
		"pair in environ": {"", "MUSTER_NODE_META=a=b,c", `MUSTER_NODE_META: invalid value "c": must have the form key=value`},
		"missing file":    {"", "MUSTER_CONFIG=/missing/muster.yaml", "/missing/muster.yaml: no such file"},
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
	runCLI(t, process{}, "services --config "+file).want(exitOK, "{\n  \"index\": 0,\n  \"services\": []\n}\n")
}

func TestSharedConfigFile(t *testing.T) {
	addr := serveCluster(t)
	run(t, addr, "register payments --address 10.0.0.7 --port 80 --zone eu-1b").wantSuccess()
	dir := filepath.Join(t.TempDir(), "missing")
	file := writeConfig(t, "data-dir: "+dir, "join: [127.0.0.2:7302]", "node-meta: {rack: a1}", "zone: eu-1a", "addr: "+addr)
	environ := []string{"MUSTER_CONFIG=" + file}
	p := process{environ: func() []string { return environ }}
	if got := runCLI(t, p, "discover payments").wantSuccess().stdout; !strings.Contains(got, "10.0.0.7:80") {
		t.Errorf("the zone of the server is a filter, want the instance: %s", got)
	}
	runCLI(t, p, "recover").wantError(exitFailed, dir+" has no data of a node")
	c, r := serverConfig(t, environ, "")
	r.want(exitOK, "")
	if c.DataDir != dir || c.Zone != "eu-1a" {
		t.Errorf("got %+v, want the data directory and the zone of the file", c)
	}

	if got := runCLI(t, p, "discover payments --config "+file).wantSuccess().stdout; strings.Contains(got, "10.0.0.7:80") {
		t.Errorf("the zone in a file for this command is no filter: %s", got)
	}
	environ = []string{"MUSTER_CONFIG=" + writeConfig(t, "data-dri: d")}
	for _, line := range []string{"services", "version", "server", "recover"} {
		runCLI(t, p, line).wantError(exitUsage, "line 1: data-dri: unknown key")
	}
}

func TestVariablesOfServiceLinksAreIgnored(t *testing.T) {
	environ := []string{
		"MUSTER_PORT=tcp://10.96.0.5:7300", "MUSTER_HTTP_PORT=tcp://[fd00::5]:7300", "MUSTER_WATCH_PORT=udp://10.96.0.6:53",
		"MUSTER_SERVICE_HOST=10.96.0.5", "MUSTER_SERVICE_PORT=7300", "MUSTER_PORT_7300_TCP_ADDR=10.96.0.5",
	}
	p := process{environ: func() []string { return environ }}
	line := "run web --curl --address 10.0.0.7 --config " + writeConfig(t, "port: 8080") + " -- true"
	if got := runCLI(t, p, line).wantSuccess().stdout; !strings.Contains(got, `"port":8080`) {
		t.Errorf("got %s, want the port of the file", got)
	}
	runCLI(t, p, "dev --nodes -1").wantError(exitUsage, "--nodes")
	environ = []string{"MUSTER_PORT=http"}
	runCLI(t, p, line).wantError(exitUsage, "MUSTER_PORT")
}

func TestVariablesDoNotFilterSilently(t *testing.T) {
	p := process{environ: func() []string { return []string{"MUSTER_ZONE=eu-1a", "MUSTER_TAG=v2"} }}
	for _, line := range []string{"services", "discover web", "watch web"} {
		r := runCLI(t, p, line+" --curl").wantSuccess()
		if strings.Contains(r.stdout, "eu-1a") || !strings.Contains(r.stdout, "tag=v2") || !strings.Contains(r.stderr, "MUSTER_TAG=v2") {
			t.Errorf("%s: got %q and %q, want no zone, and the tag with a message", line, r.stdout, r.stderr)
		}
	}
	if got := runCLI(t, p, "register web --address 10.0.0.7 --port 80 --curl").stdout; !strings.Contains(got, "eu-1a") {
		t.Errorf("got %s, want an instance in the zone of the variable", got)
	}
}

func TestServerFlags(t *testing.T) {
	help := runCLI(t, process{}, "server --help").wantSuccess().stdout
	for _, name := range []string{
		"node-id", "data-dir", "http-addr", "peer-addr", "gossip-addr", "advertise-http", "advertise-peer",
		"advertise-gossip", "join", "bootstrap-expect", "nonvoter", "allow-stale-start", "raft-multiplier", "zone",
		"datacenter", "node-meta", "check-allow", "check-deny", "log-level", "log-format", "config",
	} {
		if !strings.Contains(help, "--"+name+" ") {
			t.Errorf("--%s is missing", name)
		}
	}
	for _, name := range connectionFlagNames {
		if name != "tls-dir" && strings.Contains(help, "--"+name+" ") {
			t.Errorf("--%s has no effect on a server, but is in the help", name)
		}
	}
	if !strings.Contains(help, `(default "127.0.0.1:7300")`) {
		t.Error("--http-addr has another default than documented")
	}
}

func TestByteSizeFlag(t *testing.T) {
	for text, want := range map[string]byteSize{
		"0": 0, "268435456": 256 << 20, "64KiB": 64 << 10, "256MiB": 256 << 20, "2 GiB": 2 << 30, "1TiB": 1 << 40,
		"16777215TiB": 16777215 << 40,
	} {
		var got byteSize
		if err := got.Set(text); err != nil || got != want {
			t.Errorf("%q: got %d, %v; want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", "MiB", "-1", "5%", "16777216TiB", "1MiBs", "1,5GiB", "0x10"} {
		if err := new(byteSize).Set(text); err == nil {
			t.Errorf("%q is accepted, want an error", text)
		}
	}
}

func TestInvalidNetworks(t *testing.T) {
	for text, want := range map[string]string{
		"10.0.0.0/33":  `"10.0.0.0/33" is neither a network`,
		"intranet":     `"intranet" is neither a network such as 10.0.0.0/8`,
		"10.0.0.1/8":   "10.0.0.1/8 is an address with a prefix length: use 10.0.0.0/8 for the network",
		"fe80::1%eth0": `"fe80::1%eth0" is neither a network`,
	} {
		_, r := serverConfig(t, nil, "--data-dir d --check-deny "+text)
		r.wantError(exitUsage, want)
	}
}
