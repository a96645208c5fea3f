//go:build !race

package dashboard

import (
	"regexp"
	"testing"
)

func TestCommandsAreQuotedForAShell(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	node := startNode(t)
	instance := instances("shop", 1)[0]
	instance.ID = "-h"
	register(t, node, instance)
	b.open(node)

	b.show("services/shop")
	b.await(".instances .name", "-h")
	b.click(".instances button[data-step]")
	b.await(".details code", "^muster why -- shop -h$")
	b.inspect("state-quoted-command")

	b.show("services/a';id;'") // Anybody can send such a link.
	b.await("#curl code", `^curl 'http://.*`+regexp.QuoteMeta(`/a'\''%3Bid%3B'\''`))
}
