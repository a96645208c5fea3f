package interop

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestNomadRegistersItselfAndAJob(t *testing.T) {
	// Nomad must leave the control groups of the machine alone. Only this test process and its children see the mount.
	must(t, syscall.Mount("none", "/sys/fs/cgroup", "tmpfs", 0, ""))
	defer syscall.Unmount("/sys/fs/cgroup", 0)
	t.Setenv("CHECKPOINT_DISABLE", "1")
	t.Setenv("DOCKER_HOST", "unix:///nonexistent")

	startDev(t)
	client := newClient(t, devAPI)
	// passing returns the tags and the types of the checks of all instances whose checks pass.
	passing := func(service string) func() string {
		return func() string {
			entries, _, err := client.Health().Service(service, "", true, nil)
			must(t, err)
			var words []string
			for _, entry := range entries {
				for _, check := range entry.Checks {
					if check.ServiceID != "" {
						words = append(words, strings.Join(entry.Service.Tags, ",")+"="+check.Type)
					}
				}
			}
			return set(words)
		}
	}
	nomad := func(args ...string) {
		t.Helper()
		if output, err := command(t, "nomad", args...).CombinedOutput(); err != nil {
			t.Fatalf("nomad %s: %v\n%s", args, err, output)
		}
	}

	config, err := filepath.Abs("testdata/nomad-agent.hcl")
	must(t, err)
	start(t, "nomad", "agent", "-dev", "-config", config, "-data-dir", t.TempDir())
	await(t, "Nomad's server", "http=http rpc=tcp serf=tcp", passing("nomad"))
	await(t, "Nomad's client", "http=http", passing("nomad-client"))

	nomad("job", "run", "-address", "http://127.0.0.1:4646", "-detach", "testdata/nomad-job.hcl")
	await(t, "the running job", "v2=ttl", passing("shop"))

	nomad("job", "stop", "-address", "http://127.0.0.1:4646", "-detach", "shop")
	await(t, "instances of the stopped job", "0", func() string {
		instances, _, err := client.Catalog().Service("shop", "", nil)
		must(t, err)
		return fmt.Sprint(len(instances))
	})
}
