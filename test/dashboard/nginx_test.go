//go:build !race

package dashboard

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
)

// startNginx runs nginx with the configuration of the load balancer guide in front of some base
// URLs, and returns its own.
func startNginx(t testing.TB, nodes ...string) string {
	t.Helper()
	testutil.RequireTools(t, "nginx")
	guide, err := os.ReadFile("../../docs/guides/load-balancer.md")
	if err != nil {
		t.Fatal(err)
	}
	_, config, _ := strings.Cut(string(guide), "```nginx\n")
	config, _, _ = strings.Cut(config, "```")
	servers := strings.ReplaceAll(strings.Join(nodes, ";")+";", "http://", "server ")
	config = regexp.MustCompile(`(\s*server 10\.\S+;)+`).ReplaceAllString(config, servers)
	address := testutil.FreeAddress(t)
	config = strings.Replace(config, "listen 80;", "listen "+address+";", 1)

	dir := t.TempDir()
	file := filepath.Join(dir, "nginx.conf")
	testutil.WriteFile(t, file, fmt.Sprintf(`daemon off; master_process off; pid nginx.pid; events {}
		http {
			access_log off;
			client_body_temp_path tmp; proxy_temp_path tmp;
			fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
			%s
		}`, config))
	nginx := exec.CommandContext(t.Context(), "nginx", "-p", dir, "-e", "stderr", "-c", file)
	nginx.Stderr = t.Output()
	if err := nginx.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = nginx.Wait() })
	testutil.Eventually(t, timeout, func() error {
		connection, err := new(net.Dialer).DialContext(t.Context(), "tcp", address)
		if err != nil {
			return err
		}
		return connection.Close()
	})
	return "http://" + address + "/muster"
}

// The guide's configuration is for nodes without TLS.
var plainOrigin = regexp.MustCompile(`^http://127\.[\d.:]+`)

// throughNginx returns the URL that the browser opens for a target. If MUSTER_NGINX is set, that is
// one of an nginx in front of the target.
func (b *browser) throughNginx(target string) string {
	b.t.Helper()
	origin := plainOrigin.FindString(target)
	if origin == "" || os.Getenv("MUSTER_NGINX") == "" {
		return target
	}
	if b.nginx[origin] == "" {
		b.nginx[origin] = startNginx(b.t, origin)
	}
	path := strings.TrimPrefix(target, origin)
	return b.nginx[origin] + "/" + strings.TrimPrefix(path, "/")
}
