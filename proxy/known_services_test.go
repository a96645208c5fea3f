package proxy

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/clienttest"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

func TestUnknownNamesLeaveNothingBehind(t *testing.T) {
	f := newFixture(t)
	for n := range 20 {
		name := fmt.Sprint("made-up-", n)
		f.get("http://"+name).wantError(http.StatusServiceUnavailable, "destination_not_found", name)
		if _, cached := f.proxy.client.Age(name); cached {
			t.Fatalf("the client has cached %s", name)
		}
	}
	if metrics := f.getDirectly("", "/metrics").body; strings.Contains(metrics, "made-up") {
		t.Errorf("the metrics have labels with unknown names:\n%s", metrics)
	}
	f.register("made-up-0", "m1", serve(t, respondWith("found")))
	f.get("http://made-up-0").want("found")
}

// Slow: the proxy waits 3 s for the registry, and real sockets rule out virtual time.
func TestCallsContinueWhileTheRegistryIsDown(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.instance("p1", respondWith("paid"))
	f.register("orders", "o1", serve(t, respondWith("ordered")))
	f.get("http://payments/").want("paid")

	f.registry.Stop()
	f.get("http://payments/").want("paid")
	f.get("http://orders/").wantError(http.StatusServiceUnavailable, "destination_unavailable", "look up service")
	f.get("http://payments/").want("paid")
}

func TestProxyStartsFromTheCacheFileWhileTheRegistryIsDown(t *testing.T) {
	server := clienttest.NewServer()
	defer server.Close()
	server.Register(registry.Instance{
		Service: "payments", ID: "p1", Address: "127.0.0.1", Port: serve(t, respondWith("paid")),
	})
	config := client.Config{Addrs: []string{server.URL}, CacheFile: filepath.Join(t.TempDir(), "cache")}
	for range 2 {
		sdk, err := client.New(config)
		must(t, err)
		f := newFixture(t, func(c *Config) { c.Client = sdk })
		f.get("http://payments/").want("paid")
		_ = f.close(expired(t))
		must(t, sdk.Close())
		server.Stop()
	}
}

func TestCacheAgeCountsOnlyServicesInUse(t *testing.T) {
	f := newFixture(t)
	f.instance("p1", respondWith("paid"))
	f.get("http://payments/").want("paid")
	f.registry.Stop()
	eventually(t, "the cache has an age", func() bool { return f.proxy.services.cacheAge() > 0 })

	f.proxy.services.mu.Lock()
	f.proxy.services.admitted["payments"].lastCall = time.Now().Add(-inUse)
	f.proxy.services.mu.Unlock()
	if age := f.proxy.services.cacheAge(); age != 0 {
		t.Errorf("an idle proxy has the age %s, want 0", age)
	}
}

// Slow: the first call report is sent after 3 s, and real sockets rule out virtual time.
func TestCallsToSomeUnknownServicesAreReported(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for n := range maxUnknown + 5 {
		f.get(fmt.Sprintf("http://unknown-%d/", n))
	}
	testutil.Eventually(t, time.Minute, func() error {
		var list api.CallList
		must(t, json.Unmarshal([]byte(f.get(f.registry.URL+api.PathCalls).body), &list))
		if len(list.Services) != maxUnknown || list.Services[0].Results[api.ResultNoInstance] != 1 {
			return fmt.Errorf("got %+v, want %d services without an instance", list.Services, maxUnknown)
		}
		return nil
	})
}

func TestUnusedServicesAreForgotten(t *testing.T) {
	f := newFixture(t)
	handler := failOnce(respondWith("paid"))
	f.instance("p1", handler)
	f.instance("p2", handler)
	f.register("orders", "o1", serve(t, respondWith("ordered")))
	f.get("http://orders/").want("ordered")
	f.get("http://payments/").want("paid")
	since := time.Now()
	f.get("http://orders/").want("ordered")

	f.proxy.services.forgetUnused(since, f.proxy.metrics)
	if metrics := f.getDirectly("", "/metrics").body; strings.Contains(metrics, "payments") {
		t.Errorf("got metrics of an unused service, want none:\n%s", metrics)
	}
	if n := len(f.proxy.services.admitted); n != 1 {
		t.Errorf("the proxy remembers %d services, want 1", n)
	}
	f.wantMetrics(`muster_proxy_requests_total{code="200",service="orders"} 2`)

	f.registry.Stop()
	f.get("http://payments/").want("paid")
}

func TestServiceIsForgottenAgainAfterALongPoll(t *testing.T) {
	f := newFixture(t)
	forgetAll := func() { f.proxy.services.forgetUnused(time.Now().Add(time.Second), f.proxy.metrics) }
	f.instance("p1", func(http.ResponseWriter, *http.Request) { forgetAll() })
	f.get("http://payments/").want("")
	forgetAll()
	if metrics := f.getDirectly("", "/metrics").body; strings.Contains(metrics, "payments") {
		t.Errorf("got metrics of an unused service, want none:\n%s", metrics)
	}
}

// Slow: the first call report is sent after 3 s, and real sockets rule out virtual time.
func TestOldUnknownNamesMakeRoomForNewOnes(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for n := range maxUnknown {
		f.get(fmt.Sprintf("http://unknown-%d/", n))
	}
	f.proxy.services.forgetUnused(time.Now(), f.proxy.metrics)
	f.get("http://misspelled/")
	eventually(t, "the new name is reported", func() bool {
		return strings.Contains(f.get(f.registry.URL+api.PathCalls).body, "misspelled")
	})
}
