//go:build !race

package dashboard

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

func TestCommandsAreQuotedForAShell(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	node := startNode(t)
	instance := instances("shop", 1)[0]
	instance.ID = "-h"
	register(t, node, instance)
	b.open(node)

	b.show("services/shop")
	b.await(".instances .name", "-h")
	b.click(".instances button[data-step]")
	b.await(".details code", "^muster why -- shop -h$")
	b.inspect("state-quoted-command")

	b.show("services/a';id;'") // Anybody can send such a link.
	b.await("#curl code", `^curl 'http://.*`+regexp.QuoteMeta(`/a'\''%3Bid%3B'\''`))
}

// shell returns a script as a command that has muster on its path, and ends with the context.
func shell(ctx context.Context, t *testing.T, script string) *exec.Cmd {
	command := exec.CommandContext(ctx, "sh", "-c", script)
	command.Dir = t.TempDir()
	command.Env = append(os.Environ(), "PATH="+filepath.Dir(testcluster.Binary(t))+":"+os.Getenv("PATH"))
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGTERM) }
	return command
}

// startShell runs a script until stop is called or the test ends.
func startShell(t *testing.T, script string) (output *testutil.LogBuffer, stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	command := shell(ctx, t, script)
	output = new(testutil.LogBuffer)
	command.Stdout, command.Stderr = output, output
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	stop = func() {
		cancel()
		_ = command.Wait()
	}
	t.Cleanup(stop)
	return output, stop
}

func TestCommandsWorkInASecureDevCluster(t *testing.T) {
	b := newBrowser(t)
	testutil.RequireTools(t, "curl", "python3")
	port, dir := testutil.FreePorts(t, 0, 1, 2, 3), t.TempDir()
	printed, _ := startShell(t, fmt.Sprintf("muster dev --secure --nodes 1 --http-port %d --data-dir %s", port, dir))
	var export string
	testutil.Eventually(t, timeout, func() error {
		if export = regexp.MustCompile(`export .*\n`).FindString(printed.String()); export == "" {
			return fmt.Errorf("muster dev has printed no export:\n%s", printed)
		}
		return nil
	})
	commandAt := func(selector string) string {
		t.Helper()
		b.await(selector, "")
		return export + eval[string](b, "document.querySelector(%q).textContent", selector)
	}
	expect := func(script, pattern string) string {
		t.Helper()
		output, err := shell(t.Context(), t, script).CombinedOutput()
		match := regexp.MustCompile(pattern).Find(output)
		if err != nil || match == nil {
			t.Fatalf("%s: %v, want %q in:\n%s", script, err, pattern, output)
		}
		return string(match)
	}
	trustCA(t, filepath.Join(dir, "pki", "ca.crt"))
	b.open(fmt.Sprint("https://127.0.0.1:", port))
	create := strings.Replace(commandAt(".command"), "OPERATOR_DIR", filepath.Join(dir, "pki", "operator"), 1)
	expect(create, `muster_\S+`)
	b.signIn(expect(export+`cat "$MUSTER_TOKEN_FILE"`, `muster_\S+`))

	// The application gets a free port, and listens only on loopback.
	own := strconv.Itoa(testutil.FreePorts(t, 0))
	_, stop := startShell(t, strings.ReplaceAll(commandAt(".command code"), "8000", own)+" --bind 127.0.0.1")
	b.await(".services .available", "^1 of 1$")
	stop()
	expect(commandAt(".command ~ .command code"), `"id": ?"h1"`)
	b.await(".services .available", "^1 of 1$")

	for view, pattern := range map[string]string{
		"services": `"services"`, "services/hello": `"instances"`, "calls": `"calls"`, "cluster": `"nodes"`,
	} {
		b.show(view)
		expect(commandAt("#curl code"), pattern)
	}
	b.show("services/hello")
	b.click(`[data-step="h1"]`)
	expect(commandAt(".details code"), "h1")

	// The secret can also be in a variable of its own.
	secret := `export MUSTER_TOKEN=$(cat "$MUSTER_TOKEN_FILE"); unset MUSTER_TOKEN_FILE; echo`
	expect(strings.Replace(commandAt("#curl code"), "echo", secret, 1), `"instances"`)
}

func TestFirstStepsReturnAfterTheLastService(t *testing.T) {
	b := newBrowser(t)
	node := startNode(t)
	register(t, node, instances("hello", 1)...)
	b.open(node)
	b.await(".services", "hello")
	send(t, http.MethodDelete, instanceURL(node, "hello", "h1"), "")
	b.await("main", `^No services are currently registered\..* muster run hello .* h1 stopped`)
	b.inspect("state-empty-again")
}
