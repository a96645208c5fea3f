package deploy

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

// shortDeadline is the number of seconds after which Kubernetes, Nomad and Compose give up in the short run. It leaves
// a good version a minute beyond its rollout.
const shortDeadline = 120

// kubernetesDeployment applies a Deployment.
type kubernetesDeployment struct{ *kubelet }

func (k kubernetesDeployment) install(t *testing.T, s *service) {
	t.Helper()
	for _, version := range []string{oldVersion, newVersion} {
		k.addImage(s.name+":"+version, podImage{
			files:    []mount{{source: filepath.Join(s.dir, s.name, version), target: "/app", readOnly: true}},
			env:      []string{"MUSTER_ADDR=" + k.bridge.Address + ":" + registryPort},
			restarts: true,
		})
	}
	must(t, k.deploy(t, s, downgrade))
}

func (k kubernetesDeployment) deploy(t *testing.T, s *service, c change) error {
	t.Helper()
	manifest := s.fromGuide(t, "Kubernetes", "yaml", c)
	if !useDefaultTimeouts() {
		deadline := fmt.Sprintf("  progressDeadlineSeconds: %d\n", shortDeadline)
		manifest = replace(t, manifest, "\nspec:\n", "\nspec:\n"+deadline)
	}
	k.write(t, s.name+".yaml", manifest)
	return k.runRecipe(t, s.fromGuide(t, "Kubernetes", "sh", c))
}

// nomad runs a job on one agent, which is both the server and the client.
type nomad struct {
	*shell
	releases string // base URL of the archives
}

const nomadConfig = `
disable_update_check = true
log_level            = "warn"
telemetry {
  collection_interval = "1m" # Each task reads all of /proc at this interval.
}
consul {
  auto_advertise   = false
  server_auto_join = false
  client_auto_join = false
}
client {
  cpu_total_compute = 100000 # Nomad can't read this on some virtual machines.
  memory_total_mb   = 100000
  options = {
    "driver.allowlist"     = "raw_exec"
    "fingerprint.denylist" = "env_aws,env_azure,env_digitalocean,env_gce"
  }
}
`

func startNomad(t *testing.T, f *fleet) nomad {
	t.Helper()
	testutil.RequireTools(t, "nomad")
	releases := httptest.NewServer(http.FileServer(http.Dir(f.dir)))
	t.Cleanup(releases.Close)
	n := nomad{shell: newShell(t), releases: releases.URL}
	n.env = append(n.env, "MUSTER_ADDR="+f.registry) // The tasks inherit it.
	n.write(t, "agent.hcl", nomadConfig)
	// Nomad must leave the control groups of the machine alone.
	n.start(t, inNewNamespaces+` sh -c 'umount --recursive /sys/fs/cgroup &&
		nomad agent -dev -config agent.hcl -data-dir "$PWD/data"'`)
	n.awaitOutput(t, "nomad node status", "ready")
	return n
}

func (n nomad) install(t *testing.T, s *service) {
	t.Helper()
	for _, version := range []string{oldVersion, newVersion} {
		s.run(t, fmt.Sprintf("tar -C %s/%s -czf %[1]s/%[2]s.tar.gz release %[1]s", s.name, version))
	}
	must(t, n.deploy(t, s, downgrade))
}

func (n nomad) deploy(t *testing.T, s *service, c change) error {
	t.Helper()
	job := s.fromGuide(t, "Nomad", "hcl", c)
	job = replace(t, job, "https://releases.example.com", n.releases)
	job = replace(t, job, "/usr/bin/muster", testcluster.Binary(t))
	job = replace(t, job, `"exec"`, `"raw_exec"`) // The driver exec needs control groups.
	if !useDefaultTimeouts() {
		job = replace(t, job, "update {\n", fmt.Sprintf(
			"update {\nmin_healthy_time = \"1s\"\nhealthy_deadline = \"%ds\"\nprogress_deadline = \"%ds\"\n",
			shortDeadline-1, shortDeadline))
	}
	n.write(t, s.name+".nomad.hcl", job)
	return n.runRecipe(t, s.fromGuide(t, "Nomad", "sh", c))
}
