package main

import (
	"io"
	stdlog "log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registrar"
)

func serveOtherCluster(t *testing.T) string {
	log := memlog.New("another cluster")
	t.Cleanup(log.Close)
	return serveNode(t, log.Join("n1", "")).URL
}

func wantHints(r result, hints ...string) {
	r.t.Helper()
	for _, hint := range hints {
		if !strings.Contains(r.stderr, hint) {
			r.t.Errorf("%q is missing in the hints: %s", hint, r.stderr)
		}
	}
}

func TestSyncFromAnotherSiteExplainsWrongFlags(t *testing.T) {
	addr := serveCluster(t)
	const sync = "sync cluster west --service web "
	for line, want := range map[string]string{
		"sync cluster":                      "NAME",
		"sync cluster west:1 --service web": "invalid site name",
		"sync cluster west --from a:1":      "--service is required",
		sync:                                "--from is required",
		sync + "--from ftp://a --dry-run":   "--from: ",
	} {
		run(t, addr, line).wantError(exitUsage, want)
	}
	run(t, addr, sync+"--from a:1 --from-ca-file none").wantError(exitFailed, "open none")
	run(t, addr, sync+"--dry-run --from "+addr).wantError(exitFailed, "the same cluster")
	run(t, addr, sync+"--dry-run --from "+unusedAddress(t)).wantError(exitUnreachable, "remote cluster")

	untrusted := httptest.NewUnstartedServer(http.NotFoundHandler())
	untrusted.Config.ErrorLog = stdlog.New(io.Discard, "", 0)
	untrusted.StartTLS()
	defer untrusted.Close()
	run(t, addr, sync+"--dry-run --from "+untrusted.URL).wantError(exitUnreachable, "with --from-ca-file")
}

func TestDryRunTellsWhichServicesCouldFailOver(t *testing.T) {
	east := serveCluster(t)
	west := serveOtherCluster(t)
	for _, service := range []string{"both", "here"} {
		run(t, east, "register --address 127.0.0.1 --port 1 "+service).wantSuccess()
	}
	for _, service := range []string{"both", "there"} {
		run(t, west, "register --address 127.0.0.1 --port 2 "+service).wantSuccess()
	}

	wantNoWrite(t, east, "", func() {
		r := run(t, east, "sync cluster west --dry-run --service both,here,there,typo --from "+west)
		r.wantOutput("register  there", "1 change")
		wantHints(r,
			"both has healthy local instances and can fail over to 1 instance in west",
			"here has healthy local instances but cannot fail over",
			"there has no healthy local instances; its traffic goes to 1 instance in west",
			"typo has no healthy instances locally or in west")
	})
}

func TestCommandsShowAFailover(t *testing.T) {
	east := serveCluster(t)
	west := serveOtherCluster(t)
	run(t, east, "register web --id a --address 127.0.0.1 --port 1").wantSuccess()
	run(t, west, "register web --id a --address 127.0.0.1 --port 2").wantSuccess()
	sync := start(t, east, "sync cluster west --service web --from "+west)
	sync.stderr.waitFor(t, "can fail over")

	run(t, east, "maintenance web a on").wantSuccess()
	sync.stderr.waitFor(t, "action=register")
	run(t, east, "services --consistent").wantOutput("SERVED FROM", "west since ")
	run(t, east, "why --since 1h").wantOutput("1 failover", "web failed over and is served from west")

	copyID := registrar.CopyID("cluster:west", "cluster:west", "a")
	wantHints(run(t, east, "maintenance web "+copyID+" on"), "was copied from site west")

	sync.stop(exitOK)
	run(t, east, "sync cluster west --remove").wantOutput("1 change")
	run(t, east, "why web").wantOutput("web failed over and was served from west for", "[until ")
}
