package deploy

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

// healthCheckInterval is that of the recipe.
const healthCheckInterval = 5 * time.Second

// compose runs Docker Compose with podman as its engine.
type compose struct {
	*shell
	registry string // the address for containers
}

func startCompose(t *testing.T) compose {
	t.Helper()
	testutil.RequireTools(t, "busybox", "docker-compose", "nft", "podman", "runc")
	// Containers reach each address of the test process through their gateway.
	host := testcluster.NewBridge(t, "compose", "10.81.0.").Address
	c := compose{shell: newShell(t), registry: host + ":" + registryPort}
	socket := filepath.Join(c.dir, "engine.sock")
	c.env = append(c.env, "DOCKER_HOST=unix://"+socket)
	script, err := filepath.Abs("../interop/engine.sh")
	must(t, err)
	c.start(t, fmt.Sprintf(`env CONTAINERS_CONF=/run/containers.conf STORAGE_DRIVER=vfs \
		sh -c 'echo $$ >%s/cgroup.procs && exec %s --cgroup %s podman %s'`,
		c.newCgroup(t), inNewNamespaces, script, socket))

	engine := caller{transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}}
	await(t, func() error { return engine.get(t.Context(), "http://podman/_ping", nil) })
	t.Cleanup(concurrent.Start(t.Context(), func(ctx context.Context) { runHealthChecks(ctx, engine) }))
	return c
}

// runHealthChecks replaces the timers of systemd, with which podman runs the health checks of its containers.
func runHealthChecks(ctx context.Context, engine caller) {
	const containers = "http://podman/v5.0.0/libpod/containers/"
	for concurrent.Sleep(ctx, healthCheckInterval) {
		var running []struct{ ID string }
		// Both calls fail while containers come and go. The next round makes up for that.
		_ = engine.get(ctx, containers+"json", &running)
		for _, container := range running {
			_ = engine.get(ctx, containers+container.ID+"/healthcheck", nil)
		}
	}
}

func (c compose) install(t *testing.T, s *service) {
	t.Helper()
	for _, version := range []string{oldVersion, newVersion} {
		c.run(t, fmt.Sprintf(`root=$(mktemp -d -p .)
			cp -r %[1]s/%[2]s/%[3]s "$root/app"
			install -D -t "$root/bin" %[4]s "$(command -v busybox)"
			ln -s busybox "$root/bin/sh"
			ln -s busybox "$root/bin/wget"
			tar -C "$root" -cf "$root.tar" .
			podman --url "$DOCKER_HOST" import --change 'ENV MUSTER_ADDR=%[5]s' "$root.tar" \
				docker.io/library/%[2]s:%[3]s
			rm -r "$root" "$root.tar"`, s.dir, s.name, version, testcluster.Binary(t), c.registry))
	}
	file := s.fromGuide(t, "Compose", "yaml", upgrade)
	// A network of the project would need podman's name server.
	file = replace(t, file, "    healthcheck:", "    network_mode: bridge\n    healthcheck:")
	if !useDefaultTimeouts() {
		file = replace(t, file, "start_period: 5m", fmt.Sprintf("start_period: %ds", shortDeadline))
	}
	c.write(t, s.name+"/compose.yaml", file)
	must(t, c.deploy(t, s, downgrade))
}

func (c compose) deploy(t *testing.T, s *service, ch change) error {
	t.Helper()
	script := replace(t, s.fromGuide(t, "Compose", "sh", ch), "docker compose", "docker-compose")
	if ch == downgrade {
		script = strings.NewReplacer("blue", "green", "green", "blue").Replace(script)
	}
	return c.runRecipe(t, "cd "+s.name+"\n"+script)
}
