package interop

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"
	"github.com/hashicorp/consul/api/watch"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

// expectedFailures has the tests of Consul's client that Muster does not pass, with the reasons.
var expectedFailures = map[string]string{
	"TestAPI_AgentService": "it asserts the value of Consul's own content hash",
	"TestAPI_CatalogNodes": "it asserts a node id that is set in Consul's configuration",
}

// The list has the tests about discovery. The others need keys, sessions, Connect, ACLs or the management of an agent.
func TestConsulClientPassesItsOwnTests(t *testing.T) {
	list, err := os.ReadFile("testdata/client-tests.txt")
	must(t, err)
	names := strings.Fields(string(list))

	standIn := t.TempDir()
	if output, err := command(t, "go", "build", "-buildvcs=false", "-o", standIn, "./consul").
		CombinedOutput(); err != nil {
		t.Fatalf("build the stand-in: %v\n%s", err, output)
	}
	t.Setenv("PATH", standIn+":"+filepath.Dir(testcluster.Binary(t))+":"+os.Getenv("PATH"))

	// Each test waits 2 s for its server, so many can run concurrently.
	suite := command(t, "go", "test", "-json", "-count=1", "-vet=off", "-parallel=12", "-run",
		"^("+strings.Join(names, "|")+")$",
		"github.com/hashicorp/consul/api")
	suite.Stderr = t.Output()
	events, _ := suite.Output() // The expected failures are an error too.
	results, outputs := map[string]string{}, map[string]string{}
	for line := range bytes.Lines(events) {
		var event struct{ Action, Test, Output string }
		must(t, json.Unmarshal(line, &event))
		name, _, _ := strings.Cut(event.Test, "/")
		outputs[name] += event.Output
		if event.Output == "" {
			results[event.Test] = event.Action // The last one is pass, fail or skip.
		}
	}

	for _, name := range names {
		want := "pass"
		if reason, ok := expectedFailures[name]; ok {
			t.Logf("%s should fail: %s", name, reason)
			want = "fail"
		}
		if results[name] != want {
			t.Errorf("%s: got %q, want %q\n%s", name, results[name], want, outputs[name])
		}
	}
	if t.Failed() {
		t.Log(outputs[""]) // errors of the build
	}
}

func TestConsulClientWatches(t *testing.T) {
	startDev(t)
	client := newClient(t, devAPI)
	services := startWatch(t, map[string]any{"type": "services"}, func(services map[string][]string) (words []string) {
		return services["web"]
	})
	service := startWatch(t, map[string]any{"type": "service", "service": "web"},
		func(entries []*consul.ServiceEntry) (words []string) {
			for _, entry := range entries {
				words = append(words, entry.Service.ID+"="+entry.Checks.AggregatedStatus())
			}
			return words
		})
	checks := startWatch(t, map[string]any{"type": "checks", "state": "critical"},
		func(checks []*consul.HealthCheck) (words []string) {
			for _, check := range checks {
				words = append(words, check.CheckID)
			}
			return words
		})
	nodes := startWatch(t, map[string]any{"type": "nodes"}, func(nodes []*consul.Node) (words []string) {
		for _, node := range nodes {
			words = append(words, node.Address)
		}
		return words
	})
	all := func() string { return strings.Join([]string{services(), service(), checks(), nodes()}, ", ") }
	await(t, "at the start", "none, none, none, 127.0.0.1", all)

	must(t, client.Agent().ServiceRegister(&consul.AgentServiceRegistration{
		ID: "web1", Name: "web", Port: 8080, Tags: []string{"v2"}, Check: &consul.AgentServiceCheck{TTL: "10m"},
	}))
	await(t, "after a registration", "v2, web1=critical, service:web1, 127.0.0.1", all)
	must(t, client.Agent().UpdateTTL("service:web1", "", consul.HealthPassing))
	await(t, "after the check has passed", "v2, web1=passing, none, 127.0.0.1", all)
	must(t, client.Agent().ServiceDeregister("web1"))
	await(t, "after the deregistration", "none, none, none, 127.0.0.1", all)

	_, err := client.Catalog().Register(&consul.CatalogRegistration{Node: "db", Address: "127.0.0.9"}, nil)
	must(t, err)
	await(t, "with another node", "127.0.0.1 127.0.0.9", nodes)
	_, err = client.Catalog().Deregister(&consul.CatalogDeregistration{Node: "db"}, nil)
	must(t, err)
	await(t, "without that node", "127.0.0.1", nodes)
}

// startWatch runs a watch until the test ends. It returns a function that describes the latest result.
func startWatch[T any](t *testing.T, parameters map[string]any, describe func(T) []string) (latest func() string) {
	t.Helper()
	plan, err := watch.Parse(parameters)
	must(t, err)
	var description atomic.Value
	plan.Handler = func(_ uint64, result any) { description.Store(set(describe(result.(T)))) }
	var running sync.WaitGroup
	running.Go(func() {
		if err := plan.Run(devAPI); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() {
		plan.Stop()
		running.Wait()
	})
	return func() string { return fmt.Sprint(description.Load()) }
}

func TestConsulClientKeepsItsTTLCheckWhileTheLeaderIsKilled(t *testing.T) {
	const ttl = 3 * time.Second
	cluster := testcluster.StartProcesses(t, 3)
	leader := cluster.Leader()
	followers := cluster.Others(leader)
	second, third := newClient(t, followers[0].HTTP), newClient(t, followers[1].HTTP)
	status := func() string {
		entries, _, err := third.Health().Service("web", "", false, &consul.QueryOptions{RequireConsistent: true})
		if err != nil {
			return err.Error()
		}
		var words []string
		for _, entry := range entries {
			words = append(words, entry.Checks.AggregatedStatus())
		}
		return set(words)
	}
	instance := func() *registry.Instance {
		instances, err := testcluster.Instances(t.Context(), followers[1].HTTP, "web")
		if err != nil || len(instances) != 1 {
			t.Fatalf("got %v, %v, want one instance", instances, err)
		}
		return instances[0]
	}
	pass := func() error { return second.Agent().UpdateTTL("service:web", "", consul.HealthPassing) }

	must(t, newClient(t, leader.HTTP).Agent().ServiceRegister(&consul.AgentServiceRegistration{
		Name: "web", Port: 8080, Check: &consul.AgentServiceCheck{TTL: ttl.String()},
	}))
	must(t, pass())
	before := instance()

	// Updates may fail during the election. They go on for two TTLs after it, so the new leader must have counted them.
	leader.Kill()
	await(t, "after the kill", "<nil>", func() string { return fmt.Sprint(pass()) })
	for end := time.Now().Add(2 * ttl); time.Now().Before(end); time.Sleep(ttl / 10) {
		if err := pass(); err != nil {
			t.Log(err)
		}
	}
	// A read could miss a short time in which the check was critical. The index would still have changed.
	if after := instance(); after.Status != registry.Healthy || after.ModifyIndex != before.ModifyIndex {
		t.Errorf("the instance is %s since index %d, want healthy since %d", after.Status, after.ModifyIndex,
			before.ModifyIndex)
	}

	await(t, "without updates", consul.HealthCritical, status)
	must(t, third.Agent().ServiceDeregister("web"))
	await(t, "after the deregistration", none, status)
}

func newClient(t *testing.T, url string) *consul.Client {
	t.Helper()
	client, err := consul.NewClient(&consul.Config{Address: url})
	must(t, err)
	return client
}
