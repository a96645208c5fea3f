package docs

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
)

func TestWebhookPassesNoMentionsOrLinks(t *testing.T) {
	testutil.RequireTools(t, "bash", "jq")
	unit := readPage(t, "examples/production/units/muster-webhook.service")
	start := regexp.MustCompile(`(?s)ExecStart=[^']*'(.*?)'\n`).FindStringSubmatch(unit)
	if start == nil {
		t.Fatal("the unit has no script")
	}
	const standIns = `
		muster() { echo '<!channel> @here <https://a.test|logs> [logs](//a.test) "2.4"'; }
		curl() { jq --raw-output '"posted: " + .text'; }
	`
	script := standIns + strings.NewReplacer("$$", "$", "\\\n", " ").Replace(start[1])
	output, err := exec.CommandContext(t.Context(), "bash", "-c", script).CombinedOutput()
	const want = `posted: ‹!channel› ＠here ‹https:// a.test|logs› [logs] (//a.test) "2.4"`
	if err != nil || !strings.Contains(string(output), want) {
		t.Errorf("got %s, %v; want %s", output, err, want)
	}
}
