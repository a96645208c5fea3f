//go:build !race

package dashboard

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/registrar"
)

func TestCopyShowsItsSource(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	node := startNode(t)
	web := instances("web", 3)
	for n, owner := range []string{"consul:dc1", "kubernetes:prod", "file:web"} {
		web[n].Metadata[registrar.OwnerKey] = owner
	}
	web[0].ID = registrar.CopyID("consul:dc1", "web", "app1")
	web[0].Tags = []string{"traefik.http.routers.web.rule=" + strings.Repeat("Host(`shop.example`)||", 100)}
	web[1].ID = registrar.CopyID("kubernetes:prod", "web-6f7c9d8b5-x2x4k.shop", "8080")
	register(t, node, web...)

	b.open(node)
	b.show("services/web")
	b.await(".where span + span", "^copied from kubernetes:prod copied from consul:dc1$")
	b.inspect("copies")
}
