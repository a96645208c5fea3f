//go:build !race

package dashboard

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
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

func TestFailoverShowsItsSiteAndItsBeginning(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, instances("shop", 2)...)
	web := instances("web", 2)
	register(t, node, web[0])
	report(t, node, "web", web[0].ID, registry.Unhealthy, "out of memory")

	// The copy has replaced an earlier one, so it is younger than the failover.
	since := time.Now().Add(-3 * time.Hour)
	web[1].ID = registrar.CopyID("cluster:west", "cluster:west", "10.2.0.7:8000")
	web[1].Metadata[registrar.OwnerKey] = "cluster:west"
	web[1].Metadata[sitecopy.SinceKey] = since.Format(time.RFC3339)
	onlyThere := instances("zoo", 1)[0]
	onlyThere.ID = web[1].ID
	onlyThere.Metadata = web[1].Metadata
	register(t, node, web[1], onlyThere)
	clock := since.Format("15:04")

	b.open(node)
	b.await("h1", `^web is degraded\.$`)
	b.await(".lead", `^Check web first: served from west.* \(since `+clock)
	b.await(".working .why", "^served from west$")
	b.await(".event.k-failover", "web failed over and is served from west")
	b.inspect("failover")
	b.show("services/web")
	b.await(".lead", "^Degraded since "+clock+".* served from west")
	b.inspect("failover-service")

	report(t, node, "web", web[0].ID, registry.Healthy, "")
	send(t, http.MethodDelete, instanceURL(node, "web", web[1].ID), "")
	b.await(".event.k-failover", "web failed over and was served from west for")
	b.await(".lead", "^The last change")
}
