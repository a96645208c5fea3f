package interop

import (
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

const (
	consulServer = "http://127.0.0.1:8500"
	consulAgent  = "http://127.0.0.9:8500"
	consulHTTPS  = "https://127.0.0.1:8501"

	managementToken = "a3b1c2d4-0000-4000-8000-000000000001"
	syncToken       = "a3b1c2d4-0000-4000-8000-000000000002"

	readServices = `service_prefix "" { policy = "read" }`
	readNodes    = `node_prefix "" { policy = "read" }`
)

// realConsul is a server and an agent of Consul, beside muster dev. The server has ACLs that deny by default.
// The agent only passes tokens on: with ACLs enabled, an agent of Consul 1.7.3 sometimes panics at its start
// (consul 7955).
type realConsul struct {
	t                 *testing.T
	dir               string
	server, agent     *process
	policyID          string // of the policy of syncToken
	accessorID        string // of syncToken
	tokenFile, caFile string
}

func startConsul(t *testing.T) *realConsul {
	t.Helper()
	startDev(t)
	c := &realConsul{t: t, dir: t.TempDir()}
	c.tokenFile = filepath.Join(c.dir, "consul.token")
	c.caFile = filepath.Join(c.dir, "consul-agent-ca.pem")
	c.run("consul", "tls", "ca", "create")
	c.run("consul", "tls", "cert", "create", "-server")
	c.startServer()
	c.agent = c.startNode("app1", "127.0.0.9", `retry_join = ["127.0.0.1"], enable_script_checks = true`)

	var policy struct{ ID string }
	must(t, c.put(consulServer+"/v1/acl/policy", `{"Name": "sync"}`).Decode(&policy))
	c.policyID = policy.ID
	c.setRules(readServices, readNodes)
	c.createToken()
	testutil.WriteFile(t, c.tokenFile, syncToken+"\n")
	c.awaitText(consulAgent+"/v1/health/node/app1", "passing")
	return c
}

// startServer tells the server about the agent. After kill -9, it may not remember the agent, and
// would then remove that node with its services from the catalog.
func (c *realConsul) startServer() {
	c.t.Helper()
	c.server = c.startNode("server1", "127.0.0.1", fmt.Sprintf(`server = true, bootstrap = true
		acl { enabled = true, default_policy = "deny" }
		retry_join = ["127.0.0.9"], performance { raft_multiplier = 1 }, ports { https = 8501 }
		cert_file = "%s/dc1-server-consul-0.pem", key_file = "%[1]s/dc1-server-consul-0-key.pem"`, c.dir))
	c.awaitText(consulServer+"/v1/acl/policies", "global-management")
}

func (c *realConsul) startNode(name, address, settings string) *process {
	c.t.Helper()
	common := fmt.Sprintf(`disable_update_check = true, primary_datacenter = "dc1", log_level = "warn"
		acl { tokens { master = %q, agent = %[1]q } }`, managementToken)
	return startProcess(c.t, nil, "consul", "agent", "-node", name, "-bind", address, "-client", address,
		"-data-dir", filepath.Join(c.dir, name), "-hcl", common, "-hcl", settings)
}

func (c *realConsul) setRules(rules ...string) {
	c.t.Helper()
	c.put(consulServer+"/v1/acl/policy/"+c.policyID, `{"Name": "sync", "Rules": %q}`, strings.Join(rules, "\n"))
}

func (c *realConsul) createToken() {
	c.t.Helper()
	var token struct{ AccessorID string }
	response := c.put(consulServer+"/v1/acl/token", `{"SecretID": %q, "Policies": [{"Name": "sync"}]}`, syncToken)
	must(c.t, response.Decode(&token))
	c.accessorID = token.AccessorID
}

// register registers an instance with the agent.
func (c *realConsul) register(format string, args ...any) {
	c.t.Helper()
	c.put(consulAgent+"/v1/agent/service/register", format, args...)
}

// tellAgent sends a request without a body, such as check/pass/ID.
func (c *realConsul) tellAgent(path string) {
	c.t.Helper()
	c.send(http.MethodPut, consulAgent+"/v1/agent/"+path, "")
}

func (c *realConsul) put(url, format string, args ...any) testcluster.Response {
	c.t.Helper()
	return c.send(http.MethodPut, url, fmt.Sprintf(format, args...))
}

func (c *realConsul) send(method, url, body string) testcluster.Response {
	c.t.Helper()
	response, err := testcluster.DoWithToken(c.t.Context(), managementToken, method, url, body)
	must(c.t, err)
	if response.Status != http.StatusOK {
		c.t.Fatalf("%s %s: %d %s", method, url, response.Status, response.Body)
	}
	return response
}

// awaitText waits until the response of Consul contains a text.
func (c *realConsul) awaitText(url, text string) {
	c.t.Helper()
	awaitContains(c.t, text, func() string {
		response, _ := testcluster.DoWithToken(c.t.Context(), managementToken, http.MethodGet, url, "")
		return string(response.Body)
	})
}

// syncArguments returns the command of the guide.
func (c *realConsul) syncArguments(more ...string) []string {
	return append([]string{
		"sync", "consul", "dc1", "--service", "*",
		"--from", consulHTTPS, "--from-token-file", c.tokenFile, "--from-ca-file", c.caFile,
	}, more...)
}

func (c *realConsul) startSync(more ...string) *process {
	c.t.Helper()
	return startProcess(c.t, nil, testcluster.Binary(c.t), c.syncArguments(more...)...)
}

func (c *realConsul) muster(args ...string) string {
	c.t.Helper()
	return c.run(testcluster.Binary(c.t), args...)
}

func (c *realConsul) run(tool string, args ...string) string {
	c.t.Helper()
	requireTool(c.t, tool)
	command := exec.CommandContext(c.t.Context(), tool, args...)
	command.Dir = c.dir
	output, err := command.CombinedOutput()
	if err != nil {
		c.t.Fatalf("%s: %v: %s", command, err, output)
	}
	return string(output)
}

// instancesOf returns the instances that Muster has of a service, with any status.
func instancesOf(t *testing.T, service string) []*registry.Instance {
	t.Helper()
	response, err := testcluster.Get(t.Context(), devAPI+"/v1/services/"+service+"?status=any")
	must(t, err)
	if response.Status == http.StatusNotFound {
		return nil
	}
	var body api.DiscoverResponse
	must(t, response.Decode(&body))
	return body.Instances
}

// awaitInstances waits until the sorted descriptions of the instances of a service are as wanted.
func awaitInstances(t *testing.T, service, want string, describe func(*registry.Instance) string) {
	t.Helper()
	await(t, "the instances of "+service, want, func() string {
		var words []string
		for _, i := range instancesOf(t, service) {
			words = append(words, describe(i))
		}
		slices.Sort(words)
		return strings.Join(words, " ")
	})
}

// awaitPorts waits for instances such as "1 2!". They have these ports, and ! is unhealthy.
func awaitPorts(t *testing.T, service, want string) {
	t.Helper()
	awaitInstances(t, service, want, func(i *registry.Instance) string {
		if !i.Discoverable() {
			return fmt.Sprint(i.Port, "!")
		}
		return fmt.Sprint(i.Port)
	})
}

// registryIndex returns a number that grows with each change in Muster.
func registryIndex(t *testing.T) uint64 {
	t.Helper()
	response, err := testcluster.Get(t.Context(), devAPI+"/v1/services")
	must(t, err)
	var list struct{ Index uint64 }
	must(t, response.Decode(&list))
	if list.Index == 0 {
		t.Fatalf("no index in %s", response.Body)
	}
	return list.Index
}

func awaitContains(t *testing.T, text string, observe func() string) {
	t.Helper()
	await(t, "a part of the text", text, func() string {
		if got := observe(); !strings.Contains(got, text) {
			return got
		}
		return text
	})
}

func wantContains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("want %q in\n%s", part, text)
		}
	}
}
