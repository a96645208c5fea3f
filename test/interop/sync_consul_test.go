package interop

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

// comparisonTime is enough for a sync to compare an unchanged list with the registry.
const comparisonTime = 32 * time.Second

// The limit shows that the blocking queries notice each kind of change. Without them, it takes 10 s.
func TestSyncConsulCopiesEachChangeWithinTwoSeconds(t *testing.T) {
	c := startConsul(t)
	c.startSync()
	arrives := func(change string, wait func()) {
		t.Helper()
		began := time.Now()
		wait()
		took := time.Since(began).Round(time.Millisecond)
		t.Logf("%s: %v", change, took)
		if took > 2*time.Second {
			t.Errorf("%s has taken %v", change, took)
		}
	}
	step := func(request, want string) {
		t.Helper()
		c.tellAgent(request)
		arrives(request, func() { awaitPorts(t, "web", want) })
	}

	flag := filepath.Join(c.dir, "up")
	testutil.WriteFile(t, flag, "")
	c.register(`{"Name": "web", "ID": "ttl", "Port": 1, "Check": {"Name": "alive", "TTL": "1h"}}`)
	c.register(`{"Name": "web", "ID": "script", "Port": 2, "Check": {"Args": ["ls", %q], "Interval": "1s"}}`, flag)
	awaitPorts(t, "web", "2")

	step("check/pass/service:ttl", "1 2")
	step("check/fail/service:ttl?note=disk+full", "1! 2")
	wantContains(t, c.muster("why", "web"), "alive is critical in Consul: disk full")
	step("check/warn/service:ttl", "1 2")
	step("service/maintenance/ttl?enable=true&reason=repair", "1! 2")
	wantContains(t, c.muster("discover", "web", "--status", "any", "-o", "json"), "repair")
	step("service/maintenance/ttl?enable=false", "1 2")
	step("maintenance?enable=true", "1! 2!")
	step("maintenance?enable=false", "1 2")

	must(t, os.Remove(flag))
	c.awaitText(consulServer+"/v1/health/state/critical", "service:script")
	arrives("a script that fails", func() { awaitPorts(t, "web", "1 2!") })
	step("service/deregister/script", "1")

	// The only instance leaves and returns (nacos-sync 224). Then only its metadata or its weight
	// changes (nacos-sync 374).
	step("service/deregister/ttl", "")
	for _, change := range []struct{ fields, want string }{
		{`"Meta": {"version": "1"}`, "1/1"},
		{`"Meta": {"version": "2"}`, "2/1"},
		{`"Meta": {}`, "/1"},
		{`"Weights": {"Passing": 7, "Warning": 1}`, "/7"},
	} {
		c.register(`{"Name": "web", "ID": "ttl", "Port": 1, %s}`, change.fields)
		describe := func(i *registry.Instance) string { return fmt.Sprint(i.Metadata["version"], "/", i.Weight) }
		arrives(change.fields, func() { awaitInstances(t, "web", change.want, describe) })
	}

	c.agent.kill()
	c.awaitText(consulServer+"/v1/health/state/critical", "serfHealth")
	arrives("a dead agent", func() { awaitPorts(t, "web", "1!") })
}

func TestSyncConsulCopiesOddInstances(t *testing.T) {
	c := startConsul(t)
	long := strings.Repeat("x", 200)
	c.register(`{"Name": "web", "ID": "long-tag", "Port": 1, "Tags": [%q]}`, long)
	c.register(`{"Name": "web", "ID": "empty-tag", "Port": 2, "Tags": ["", "a", "a"], "Meta": {"empty": ""}}`)
	// IDs that are equal after a replacement or a cut, or on two nodes (consul-k8s 572, external-dns 3228).
	for n, id := range []string{"a b", "a-b", long + "1", long + "2"} {
		c.register(`{"Name": "web", "ID": %q, "Port": %d}`, id, 3+n)
	}
	c.put(consulServer+"/v1/catalog/register",
		`{"Node": "app 2", "Address": "127.0.0.8", "Service": {"Service": "web", "ID": "a b", "Port": 7}}`)
	c.register(`{"Name": "WEB", "ID": "capitals", "Port": 8}`)                           // consul-k8s 110
	c.register(`{"Name": "web", "ID": "ipv6", "Port": 9, "Address": "0:0:0:0:0:0:0:1"}`) // external-dns 4326
	c.register(`{"Name": "team/db", "Port": 1, "Connect": {"SidecarService": {}}}`)
	c.register(`{"Name": "gateway", "Kind": "mesh-gateway", "Port": 1}`)

	c.register(`{"Name": "no-port"}`)
	c.register(`{"Name": "bad-address", "Port": 1, "Address": "http://web"}`)
	for _, name := range []string{"a name", "..", "a//b"} {
		c.register(`{"Name": %q, "Port": 1}`, name)
	}
	wantContains(t, c.muster(c.syncArguments("--dry-run")...), "10 changes", "has no port", "a name")
	awaitPorts(t, "web", "")

	sync := c.startSync("--metrics-addr", "127.0.0.1:7390")
	awaitPorts(t, "web", "1 2 3 4 5 6 7 8 9")
	wantContains(t, c.muster("discover", "web", "-o", "json"), long, `"127.0.0.8"`, `"127.0.0.9"`, `"::1"`)
	wantContains(t, c.muster("discover", "team/db"), "consul:dc1")

	// A sync that reads Muster itself creates nothing. Nor does it remove anything.
	c.muster("register", "native", "--address", "127.0.0.1", "--port", "1")
	index := registryIndex(t)
	other := startProcess(t, nil, testcluster.Binary(t), "sync", "consul", "self", "--service", "*", "--from", devAPI)
	same := startProcess(t, nil, testcluster.Binary(t), "sync", "consul", "dc1", "--service", "*", "--from", devAPI)
	awaitContains(t, "already registered", other.output.String)
	awaitContains(t, "not Consul", same.output.String)
	time.Sleep(comparisonTime)
	if now := registryIndex(t); now != index {
		t.Errorf("the index has gone from %d to %d without a change in Consul", index, now)
	}

	metrics, err := testcluster.Get(t.Context(), "http://127.0.0.1:7390/metrics")
	must(t, err)
	wantContains(t, string(metrics.Body), "muster_sync_instances 10\n", "muster_sync_refused_entries 5\n")
	if lines := strings.Count(sync.output.String(), "entry not synced"); lines != 5 {
		t.Errorf("five refused entries are logged %d times", lines)
	}
}

func TestSyncConsulKeepsAnsweringThroughFailures(t *testing.T) {
	c := startConsul(t)
	c.register(`{"Name": "web", "Port": 1, "Check": {"Args": ["true"], "Interval": "1s"}}`)
	sync := c.startSync()
	awaitPorts(t, "web", "1")
	resolver := net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, "127.0.0.1:7303")
	}}
	defer keepCalling(t, 1, func() error {
		_, err := resolver.LookupIP(t.Context(), "ip4", "web.service.consul.")
		return err
	})()

	logs := func(text string, action func()) {
		t.Helper()
		before := len(sync.output.String())
		action()
		awaitContains(t, text, func() string { return sync.output.String()[before:] })
	}
	const recovered = "source is readable again"
	logs("node:read", func() { c.send(http.MethodDelete, consulServer+"/v1/acl/token/"+c.accessorID, "") })
	logs(recovered, c.createToken)
	for _, remaining := range []string{readServices, readNodes} {
		logs("node:read", func() { c.setRules(remaining) })
		logs(recovered, func() { c.setRules(readServices, readNodes) })
	}

	logs("failed to read source", c.server.kill)
	time.Sleep(40 * time.Second)
	logs(recovered, c.startServer)
	time.Sleep(3 * time.Second) // for the writes that the first lists may cause

	sync.kill()
	time.Sleep(time.Minute)
	c.register(`{"Name": "web", "ID": "new", "Port": 2}`)
	c.startSync()
	awaitPorts(t, "web", "1 2")
}

// Consul does not mark the responses to anonymous requests as filtered (consul 12328).
func TestSyncConsulKeepsWhatAnACLHidesAcrossARestart(t *testing.T) {
	c := startConsul(t)
	c.put(consulServer+"/v1/acl/token/00000000-0000-0000-0000-000000000002", `{"Policies": [{"Name": "sync"}]}`)
	for name, start := range map[string]func() *process{
		"with a token": func() *process { return c.startSync() },
		"anonymous": func() *process {
			return startProcess(t, nil, testcluster.Binary(t), "sync", "consul", "dc1", "--service", "*")
		},
	} {
		for _, denial := range []string{`service "web" { policy = "deny" }`, `node "app1" { policy = "deny" }`} {
			t.Log(name, denial)
			c.register(`{"Name": "web", "Port": 1}`)
			sync := start()
			awaitPorts(t, "web", "1")
			c.setRules(readServices, readNodes, denial)
			awaitContains(t, "hidden by Consul ACLs", sync.output.String)
			sync.kill()
			sync = start()
			awaitContains(t, "hidden by Consul ACLs", sync.output.String)

			// What the token can see is still synced.
			c.put(consulServer+"/v1/catalog/register",
				`{"Node": "other", "Address": "127.0.0.8", "Service": {"Service": "db", "Port": 2}}`)
			awaitPorts(t, "db", "2")
			c.put(consulServer+"/v1/catalog/deregister", `{"Node": "other"}`)
			awaitPorts(t, "db", "")
			awaitPorts(t, "web", "1")

			c.setRules(readServices, readNodes)
			c.tellAgent("service/deregister/web")
			awaitPorts(t, "web", "")
			sync.kill()
		}
	}
}

func TestSyncConsulThatIsCutOffBringsNothingBack(t *testing.T) {
	for _, verdict := range []string{"reject with tcp reset", "drop"} {
		t.Run(verdict, func(t *testing.T) {
			c := startConsul(t)
			c.register(`{"Name": "web", "ID": "a", "Port": 1}`)
			c.register(`{"Name": "web", "ID": "b", "Port": 2}`)
			cutOff := c.startSync()
			awaitPorts(t, "web", "1 2")
			other := c.startPlainSync(consulServer)

			mend := c.cutPort(8501, verdict)
			defer mend()
			c.tellAgent("service/deregister/b")
			c.register(`{"Name": "web", "ID": "c", "Port": 3}`)
			awaitPorts(t, "web", "1 3")
			index := registryIndex(t)
			time.Sleep(comparisonTime)
			wantContains(t, cutOff.output.String(), "failed to read source")
			if now := registryIndex(t); now != index {
				t.Errorf("the index has gone from %d to %d without a change in Consul", index, now)
			}

			other.kill()
			mend()
			c.tellAgent("service/deregister/a")
			awaitPorts(t, "web", "3")
		})
	}
}

// No later change in Consul helps the sync to catch up (nacos-sync 254).
func TestSyncConsulCatchesUpAfterAnOutageOfMuster(t *testing.T) {
	c := startConsul(t)
	c.register(`{"Name": "web", "ID": "a", "Port": 1}`)
	sync := c.startSync()
	awaitPorts(t, "web", "1")

	mend := c.cutPort(7300, "drop")
	defer mend()
	c.tellAgent("service/deregister/a")
	c.register(`{"Name": "web", "ID": "b", "Port": 2}`)
	awaitContains(t, "failed to update registry", sync.output.String)
	mend()
	awaitPorts(t, "web", "2")
}

// A sync that has nothing to do sends few requests, also after a restore (consul-k8s 60).
func TestSyncConsulIsQuiet(t *testing.T) {
	c := startConsul(t)
	target, err := url.Parse(consulServer)
	must(t, err)
	var requests atomic.Int64
	counter := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		requests.Add(1)
		r.SetURL(target)
	}})
	t.Cleanup(counter.Close)
	c.startPlainSync(counter.URL)

	c.register(`{"Name": "web", "Port": 1}`)
	c.run("consul", "snapshot", "save", "-token", managementToken, "snapshot")
	c.put(consulServer+"/v1/catalog/register",
		`{"Node": "app2", "Address": "127.0.0.8", "Service": {"Service": "web", "Port": 2}}`)
	awaitPorts(t, "web", "1 2")
	c.run("consul", "snapshot", "restore", "-token", managementToken, "snapshot")
	awaitPorts(t, "web", "1")

	requests.Store(0)
	time.Sleep(registrar.ListInterval + time.Second)
	if n := requests.Load(); n == 0 || n > 30 {
		t.Errorf("got %d requests, want those of a few lists", n)
	}
}

// With thousands of services, all are copied, and each only once (nacos-sync 297).
func TestSyncConsulCopiesALargeCatalog(t *testing.T) {
	const instances = 3_000
	for _, services := range []int{300, 3_000} {
		t.Run(fmt.Sprint(services), func(t *testing.T) {
			c := startConsul(t)
			c.put(consulServer+"/v1/catalog/register", `{"Node": "app2", "Address": "127.0.0.8"}`)
			var operations []string
			for n := range instances {
				operations = append(operations, fmt.Sprintf(`{"Service": {"Verb": "set", "Node": "app2",
					"Service": {"ID": "i%d", "Service": "s%d", "Port": %d}}}`, n, n%services, 1+n))
			}
			for some := range slices.Chunk(operations, 64) {
				c.put(consulServer+"/v1/txn", "[%s]", strings.Join(some, ","))
			}

			began := time.Now()
			sync := c.startSync()
			changes := func() string { return fmt.Sprint(strings.Count(sync.output.String(), "instance changed")) }
			await(t, "the first copy", fmt.Sprint(instances), changes)
			t.Logf("the first copy: %v", time.Since(began).Round(time.Millisecond))
			for port := 1; port <= 3; port++ {
				began = time.Now()
				c.register(`{"Name": "web", "Port": %d}`, port)
				await(t, "a change", fmt.Sprint(instances+port), changes)
				t.Logf("a change right after another: %v", time.Since(began).Round(time.Millisecond))
			}
		})
	}
}

// The steps of "Coming from Consul", with the way back from step 3.
func TestSyncConsulMovesAServiceBehindTraefik(t *testing.T) {
	c := startConsul(t)
	registerInConsul := func(address string) {
		c.register(`{"Name": "payments", "ID": %q, "Address": %[1]q, "Port": 8080, "Tags": ["traefik.enable=true"],
			"Check": {"HTTP": "http://%[1]s:8080/health", "Interval": "1s"}}`, address)
	}
	awaitOwners := func(want string) {
		t.Helper()
		awaitInstances(t, "payments", want, func(i *registry.Instance) string {
			return i.Metadata[registrar.OwnerKey] + "/" + string(i.Status)
		})
		await(t, "with "+want, first+" "+second, func() string { return reached(t, "127.0.0.1:8001") })
	}
	for _, address := range []string{first, second} {
		serveInstance(t, address)
		registerInConsul(address)
	}
	sync := c.startSync()
	start(t, "traefik", "--configFile", example(t, "traefik.yml"))
	awaitOwners("consul:dc1/healthy consul:dc1/healthy")
	defer keepCalling(t, 4, func() error {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://127.0.0.1:8001", nil)
		if err != nil {
			return err
		}
		request.Host = "payments.localhost"
		response, err := testcluster.Send(request)
		if err == nil && response.Status != http.StatusOK {
			err = fmt.Errorf("status %d", response.Status)
		}
		return err
	})()

	testutil.WriteFile(t, filepath.Join(c.dir, "payments.yaml"), `{owner: shop, instances: [{service: payments,
  address: `+first+`, port: 8080, tags: [traefik.enable=true], weight: 1, checks: [{type: http}]}]}`)
	c.muster("apply", "-f", "payments.yaml")
	awaitOwners("consul:dc1/healthy file:shop/healthy")
	c.tellAgent("service/deregister/" + first)
	registerInConsul(first)
	c.muster("deregister", "payments", first+":8080")
	awaitOwners("consul:dc1/healthy consul:dc1/healthy")

	c.muster("apply", "-f", "payments.yaml")
	c.tellAgent("service/deregister/" + first)
	awaitOwners("consul:dc1/healthy file:shop/healthy")
	registerInstance(t, second)
	c.tellAgent("service/deregister/" + second)
	awaitOwners("/healthy file:shop/healthy")

	sync.terminate()
	sync.awaitExit()
	c.server.kill()
	wantContains(t, c.muster("sync", "consul", "dc1", "--remove"), "0 changes")
	time.Sleep(3 * time.Second) // Traefik delays a change by up to 2 s.
	awaitOwners("/healthy file:shop/healthy")
}

// startPlainSync starts a sync that reads Consul without TLS.
func (c *realConsul) startPlainSync(from string) *process {
	c.t.Helper()
	return startProcess(c.t, nil, testcluster.Binary(c.t),
		"sync", "consul", "dc1", "--service", "*", "--from", from, "--from-token-file", c.tokenFile)
}

// cutPort applies a verdict of nftables to all packets for a port. Mend can be called more than once.
func (c *realConsul) cutPort(port int, verdict string) (mend func()) {
	c.t.Helper()
	c.run("nft", fmt.Sprintf(`add table inet cut; add chain inet cut in { type filter hook input priority 0; };
		add rule inet cut in tcp dport %d %s; add rule inet cut in tcp sport %[1]d tcp flags psh drop`, port, verdict))
	return func() { c.run("nft", "flush table inet cut") }
}

// keepCalling repeats a call on some goroutines until stop, which fails the test if a call has failed.
func keepCalling(t *testing.T, callers int, call func() error) (stop func()) {
	var calls, failures atomic.Int64
	caller := func(ctx context.Context) {
		for concurrent.Sleep(ctx, 20*time.Millisecond) {
			calls.Add(1)
			if err := call(); err != nil && failures.Add(1) == 1 {
				t.Errorf("the first failure, at %s: %v", time.Now().Format(time.TimeOnly), err)
			}
		}
	}
	stopCallers := concurrent.Start(t.Context(), slices.Repeat([]func(context.Context){caller}, callers)...)
	return func() {
		stopCallers()
		t.Logf("%d of %d calls have failed", failures.Load(), calls.Load())
	}
}
