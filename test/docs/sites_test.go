package docs

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

// scp copies between the directories of the two shells.
const scp = `scp() { cp "${1/#east-admin:/$EAST/}" "${2/#east-admin:/$EAST/}"; }`

const startPayments = `
muster token create payments --service payments > payments.token
mkdir -p payments && echo "paid in $SITE" > payments/index.html
%s muster run payments --token-file payments.token --port 8000 --forward 127.0.0.1:8001 \
    -- python3 -m http.server -d payments -b 127.0.0.1 8001 &`

const callPayments = "muster run shop --token-file shop.token --identity --proxy -- curl -s http://payments/"

func TestTwoSites(t *testing.T) {
	testutil.RequireTools(t, "python3", "jq")
	sites := testcluster.StartSites(t, 80*time.Millisecond)
	shells := map[string]*shell{}
	for _, site := range []*testcluster.Site{sites.East, sites.West} {
		sh := startShellAt(t, site, "EAST="+filepath.Dir(sites.East.Nodes[0].PKI))
		sh.must(scp)
		shells[site.Name] = sh
	}
	east := shells["east"]

	// The services start after step 1, so that the test need not wait for their next certificates.
	stepOne, rest, _ := strings.Cut(readPage(t, "docs/guides/two-sites.md"), "\n## Step 2")
	untilDrill, afterDrill, hasDrill := strings.Cut(rest, "Then end the drill")
	if !hasDrill {
		t.Fatal("the guide has no drill")
	}
	run := func(part string) {
		for _, block := range codeBlock.FindAllStringSubmatch(part, -1) {
			if block[1] != "skip" {
				shells[block[1]].runBlock("", block[2], block[3])
			}
		}
	}

	run(stepOne)
	for _, site := range []*testcluster.Site{sites.East, sites.West} {
		for _, node := range site.Nodes {
			testutil.Eventually(t, time.Minute, func() error {
				if !strings.Contains(node.Log(), "reloaded changed files") {
					return fmt.Errorf("%s has not loaded the CA of the other site", node.Name)
				}
				return nil
			})
		}
		shells[site.Name].must(fmt.Sprintf(startPayments, strings.Join(site.AddMachine().Prefix(), " ")))
	}
	east.must("muster token create shop --service shop --read payments > shop.token")
	east.expect(callPayments, "paid in east")
	run(untilDrill)
	east.expect(callPayments, "paid in west")
	run(afterDrill)
	east.expect(callPayments, "paid in east")
}

// startShellAt starts the terminal of a site's operator. The nodes read their files from its directory pki.
func startShellAt(t *testing.T, site *testcluster.Site, variable string) *shell {
	t.Helper()
	sh := startShell(t, filepath.Dir(site.Nodes[0].PKI), "SITE="+site.Name, variable,
		"PATH="+filepath.Dir(testcluster.Binary(t))+":"+os.Getenv("PATH"),
		"MUSTER_ADDR="+site.Addresses(), "MUSTER_TLS_DIR=pki/operator")
	if prefix := site.Prefix(); prefix != nil {
		fmt.Fprintln(sh.input, "exec", strings.Join(prefix, " "), "bash")
	}
	return sh
}
