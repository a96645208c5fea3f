package interop

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"

	"github.com/musterhq/muster/test/testcluster"
)

func TestRegistrationsFollowANewAddress(t *testing.T) {
	const nodeIP, first, second = "10.9.0.1", "10.9.0.7", "10.9.0.8"
	const node = nodeIP + ":7400"
	ip := func(args ...string) { must(t, exec.Command("ip", args...).Run()) }
	useAddress := func(address string) {
		ip("address", "replace", address+"/32", "dev", "lo")
		ip("route", "replace", "local", nodeIP, "dev", "lo", "table", "local", "src", address)
	}
	ip("address", "replace", nodeIP+"/32", "dev", "lo")
	useAddress(first)
	t.Cleanup(func() { ip("address", "flush", "dev", "lo", "to", "10.9.0.0/24") })

	application, err := net.Listen("tcp", ":8201")
	must(t, err)
	defer application.Close()
	engine := httptest.NewServer(engineWithTwoContainers())
	t.Cleanup(engine.Close)

	muster := testcluster.Binary(t)
	startProcess(t, nil, muster, "server", "--insecure", "--data-dir", "data", "--http-addr", node)
	env := []string{"MUSTER_ADDR=" + node, "DOCKER_HOST=tcp://" + engine.Listener.Addr().String()}
	instances := func() string {
		all, err := testcluster.Instances(t.Context(), "http://"+node, "web")
		if err != nil && !strings.Contains(err.Error(), "service_not_found") {
			return err.Error()
		}
		var words []string
		for _, i := range all {
			words = append(words, fmt.Sprint(i.Address, ":", i.Port, "=", i.Status))
		}
		return set(words)
	}
	await(t, "at the start", none, instances)
	for _, command := range []string{
		"run web --port 8201 -- sleep 600",
		"register web --port 8202 --id kept --ttl 15s --keep",
		"sync docker",
		"run web --port 8201 --address " + nodeIP,
		"sync docker --address " + nodeIP,
	} {
		startProcess(t, env, muster, strings.Fields(command)...)
	}

	const want = "%[1]s:8201=healthy %[1]s:8203=healthy %[2]s:8201=healthy %[2]s:8202=healthy %[2]s:8203=healthy"
	await(t, "before the change", fmt.Sprintf(want, nodeIP, first), instances)
	useAddress(second)
	ip("address", "delete", first+"/32", "dev", "lo")
	await(t, "after the change", fmt.Sprintf(want, nodeIP, second), instances)
}

// engineWithTwoContainers has one that publishes the port 8203 at all addresses, and one that the
// sync must refuse, because it does so on loopback. The ID of each is that address.
func engineWithTwoContainers() http.Handler {
	const labels = `"Labels": {"muster.service": "web"}`
	mux := http.NewServeMux()
	mux.HandleFunc("/_ping", func(http.ResponseWriter, *http.Request) {})
	mux.HandleFunc("/{version}/info", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"Name": "h"}`) })
	mux.HandleFunc("/{version}/containers/json", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `[{"Id": "0.0.0.0", "State": "running", %s},
			{"Id": "127.0.0.1", "State": "running", %[1]s}]`, labels)
	})
	mux.HandleFunc("/{version}/containers/{id}/json", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"State": {"Running": true}, "Config": {%s},
			"NetworkSettings": {"Ports": {"80/tcp": [{"HostIp": %q, "HostPort": "8203"}]}}}`, labels, r.PathValue("id"))
	})
	return mux
}
