package deploy

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
)

// machine is one of the [machines], with the units of the package and a node.
type machine struct {
	machines
	t    *testing.T
	name string
}

// TestSystemd runs the units of the package, and applications under 'muster run', with a real systemd.
func TestSystemd(t *testing.T) {
	require(t, noContainers)
	all := bootMachines(t)
	for n, test := range []struct {
		name string
		run  func(machine)
	}{
		{"crashes", testCrashedUnitsReturn},
		{"applications", func(m machine) {
			m.do("apt-get -qq install --no-install-recommends gunicorn >/dev/null")
			m.do("systemctl start muster")
			testWatchdog(m)
			testSocketActivation(m)
		}},
		{"hardening", testHardenedUnit},
	} {
		t.Run(test.name, func(t *testing.T) {
			m := machine{all, t, machineNames[n]}
			t.Cleanup(func() {
				if t.Failed() {
					t.Log(m.tail())
				}
			})
			m.run(t, "tar -C deploy/package -c muster.service muster-proxy.service | "+
				"ssh "+m.name+" tar -C /etc/systemd/system -x")
			m.do(`useradd --system muster; useradd --system muster-proxy
				echo > /etc/muster/client.env
				echo 'data-dir: /var/lib/muster' > /etc/muster/muster.yaml`)
			test.run(m)
		})
	}
}

func (m machine) do(script string) string {
	m.t.Helper()
	return strings.TrimSpace(m.run(m.t, onMachine(m.name, script)))
}

func (m machine) want(script, want string) {
	m.t.Helper()
	if got := m.do(script); got != want {
		m.t.Fatalf("%s printed %q, want %q", script, got, want)
	}
}

func (m machine) await(script, want string) {
	m.t.Helper()
	testutil.Eventually(m.t, time.Minute, func() error {
		output, err := m.try(m.t.Context(), onMachine(m.name, script))
		return errors.Join(err, wantText(output, want))
	})
}

// tail returns the end of the journal, also after the test has ended.
func (m machine) tail() string {
	output, _ := m.try(context.Background(), onMachine(m.name, "journalctl -n 15 -o cat -t muster -t systemd"))
	return output
}

// install writes a file below /etc/systemd/system.
func (m machine) install(name, content string) {
	m.t.Helper()
	m.do(fmt.Sprintf("install -D -m 644 /dev/stdin /etc/systemd/system/%s <<'FILE'\n%s\nFILE\nsystemctl daemon-reload",
		name, content))
}

// state is a command that prints the state of a unit, and how often it was restarted.
func state(unit string) string {
	return fmt.Sprintf("echo $(systemctl show -P ActiveState %s) $(systemctl show -P NRestarts %[1]s)", unit)
}

func testCrashedUnitsReturn(m machine) {
	for unit, url := range map[string]string{"muster": "7300/readyz", "muster-proxy": "7380/metrics"} {
		m.install(unit+".service.d/core.conf", "[Service]\nLimitCORE=infinity\nWorkingDirectory=/tmp")
		m.do("systemctl start " + unit)
		for n, signal := range []string{"QUIT", "SEGV"} {
			m.await("curl -sf -o /dev/null -w %{http_code} 127.0.0.1:"+url, "200")
			m.do("systemctl kill --signal " + signal + " " + unit)
			m.await(state(unit), fmt.Sprint("active ", n+1))
		}
		m.want("journalctl -u "+unit+" -t systemd | grep -o 'code=.*'", // With a core dump, the code is "dumped".
			"code=killed, status=6/ABRT\ncode=killed, status=6/ABRT")
	}

	m.install("muster-proxy.service.d/late.conf", "[Service]\n"+
		"Environment=MUSTER_TOKEN_FILE=/etc/muster/late.token OTEL_TRACES_EXPORTER=otlp,console")
	m.do("systemctl restart muster-proxy")
	m.await("journalctl -u muster-proxy", "late.token")
	m.do("printf 'muster_%043d\\n' 0 > /etc/muster/late.token")
	m.await("curl -sf -o /dev/null -w %{http_code} 127.0.0.1:7380/metrics", "200")
}

// watchedApplication is a web server that reports its readiness, and feeds the watchdog if libsystemd
// asks for that, until the file /tmp/hang exists.
const watchedApplication = `import ctypes, http.server, os, sys, threading, time
systemd = ctypes.CDLL("libsystemd.so.0")
server = http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), http.server.SimpleHTTPRequestHandler)
threading.Thread(target=server.serve_forever, daemon=True).start()
systemd.sd_notify(0, b"READY=1\nSTATUS=booted")
while time.sleep(0.3) is None:
    if systemd.sd_watchdog_enabled(0, None) > 0 and not os.path.exists("/tmp/hang"):
        systemd.sd_notify(0, b"WATCHDOG=1")`

func testWatchdog(m machine) {
	const watchdog = 3 * time.Second
	m.do("cat > /srv/watched.py <<'FILE'\n" + watchedApplication + "\nFILE")
	m.install("watched@.service", fmt.Sprintf(`[Service]
Type=notify
NotifyAccess=all
WatchdogSec=%s
KillMode=mixed
Restart=on-failure
ExecStart=/usr/bin/muster run watched --port 800%%i --meta version=%%i -- python3 /srv/watched.py 800%%i`, watchdog))
	m.do("systemctl start watched@1; muster rollout enable watched --duration 1h; systemctl start --no-block watched@2")
	m.await("systemctl show -P StatusText watched@2", "watched 2 is the canary")
	time.Sleep(3 * watchdog)
	m.want(state("watched@1"), "active 0")
	m.want(state("watched@2"), "activating 0")

	m.do("muster rollout promote watched 2")
	m.await(state("watched@2"), "active 0")
	time.Sleep(2 * watchdog)
	m.want(state("watched@2"), "active 0")

	// The watchdog's SIGABRT must reach the application, whose core dump shows where it hangs.
	m.do("touch /tmp/hang")
	m.await("muster why watched", "SIGABRT")
	m.do("systemctl stop watched@1 watched@2")
}

func testSocketActivation(m machine) {
	m.do(`cat > /srv/shop.py <<'FILE'
import time
time.sleep(3)
def app(_, respond):
    respond("200 OK", [])
    return [b"from gunicorn"]
FILE`)
	m.install("shop.socket", "[Socket]\nListenStream=127.0.0.1:8100")
	m.install("shop.service", `[Service]
Type=notify
DynamicUser=yes
WorkingDirectory=/srv
KillMode=mixed
ExecStart=/usr/bin/muster run shop --port 8100 -- gunicorn shop:app`)
	m.do("systemctl start shop.socket")
	m.want("curl -sf --max-time 30 127.0.0.1:8100", "from gunicorn")
	m.await("muster discover shop", "healthy")
	// The socket is open throughout, but the restart ends only when gunicorn has imported the application.
	m.want("systemctl restart shop; curl -sf --max-time 2 127.0.0.1:8100", "from gunicorn")
	m.do("systemctl stop shop.socket shop")
}

// hardening is what 'systemd-analyze security' recommends, as far as a network service can follow it.
const hardening = `DynamicUser=yes
PrivateUsers=yes
ProcSubset=pid
ProtectProc=invisible
CapabilityBoundingSet=
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX AF_NETLINK
PrivateDevices=yes
ProtectClock=yes
ProtectControlGroups=yes
ProtectHome=yes
ProtectHostname=yes
ProtectKernelLogs=yes
ProtectKernelModules=yes
ProtectKernelTunables=yes
LockPersonality=yes
MemoryDenyWriteExecute=yes
RestrictNamespaces=yes
RestrictRealtime=yes
SystemCallArchitectures=native
SystemCallFilter=@system-service
SystemCallFilter=~@privileged @resources
UMask=0077`

func testHardenedUnit(m machine) {
	m.do(`cd /root
		muster tls init --node n1=127.0.0.1
		cp pki/n1/* /etc/muster/
		echo 'bootstrap-expect: 1' >> /etc/muster/muster.yaml
		chmod 644 /etc/muster/*.crt /etc/muster/muster.yaml
		timeout 30 systemctl start muster
		cat > /etc/muster/client.env <<ENV
MUSTER_CA_FILE=/etc/muster/ca.crt
MUSTER_TOKEN=$(muster --tls-dir pki/operator token create shop --service shop)
ENV`)
	for name, c := range map[string]struct{ bind, more, failure string }{
		"private": {bind: "127.0.0.1"},
		"exposed": {bind: "0.0.0.0", failure: "can bypass mTLS and the access rules because"},
		"blind": {
			bind: "0.0.0.0", more: "PrivateUsers=no\nInaccessiblePaths=/proc\nRestrictAddressFamilies=~AF_NETLINK",
			failure: "cannot check whether callers can bypass",
		},
	} {
		m.install(name+".service", fmt.Sprintf(`[Service]
Type=notify
TimeoutStartSec=30s
KillMode=mixed
EnvironmentFile=/etc/muster/client.env
ExecStart=/usr/bin/muster run shop --port 8000 --forward 127.0.0.1:8001 -- python3 -m http.server -b %s 8001
%s
%s`, c.bind, hardening, c.more))
		if c.failure == "" {
			// The application can't get the token from its parent either.
			m.want("systemctl start private; pid=$(pgrep -x python3); grep -c _TOKEN /proc/$pid/environ || :; "+
				"stat -c %U /proc/$(systemctl show -P MainPID private)/environ; systemctl stop private", "0\nroot")
			continue
		}
		m.wantError(m.t, onMachine(m.name, "systemctl start "+name), "failed")
		m.await("journalctl -u "+name, c.failure)
		m.wantError(m.t, onMachine(m.name, "curl -sS 127.0.0.1:8001"), "connect")
	}
}
