package registration

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/client/lifecycle"
	"github.com/musterhq/muster/internal/escape"
	"github.com/musterhq/muster/internal/sdnotify"
	"github.com/musterhq/muster/proxy"
	"github.com/musterhq/muster/proxy/proxyenv"
	"github.com/musterhq/muster/registrar/process/systemd"
)

// privateVariables are not passed to the application. The token may write other services, and debug
// pages and crash reports show the environment. For the socket, see [systemd.Relay].
var privateVariables = []string{apiclient.EnvToken, sdnotify.SocketVariable}

// newChild returns nil without a command. The child writes directly to the terminal or pipe.
func (r *runFlags) newChild(ctx context.Context, p *cli.Program) *exec.Cmd {
	if len(r.command) == 0 {
		return nil
	}
	//nolint:gosec // the user's command
	child := exec.CommandContext(context.WithoutCancel(ctx), r.command[0], r.command[1:]...)
	child.Stdin = os.Stdin
	child.Stdout = p.Stdout
	child.Stderr = p.Stderr
	child.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return slices.Contains(privateVariables, name)
	})
	return child
}

// variables returns what the child needs in its environment to find its ports, the proxy and its
// certificate.
func (r *runFlags) variables(config proxy.Config) []string {
	variables := append(r.portVariables(), r.identity.Variables()...)
	if r.withProxy {
		variables = append(variables, proxyenv.ForApplication(config.HTTP.Addr())...)
	}
	return variables
}

// connectSupervisor returns a reporter that logs to stderr. If the unit listens to notifications, it
// gets those of the reporter and of the child, which may be nil. The caller must call stop.
func connectSupervisor(p *cli.Program, child *exec.Cmd) (_ *lifecycle.Reporter, stop func()) {
	log := func(line string) { fmt.Fprintf(p.Stderr, "muster: %s\n", escape.Line(line)) }
	readiness := &lifecycle.Reporter{Log: log}
	socket := p.Getenv(sdnotify.SocketVariable)
	if socket == "" {
		return readiness, func() {}
	}
	var warnOnce sync.Once
	warn := func(err error) { warnOnce.Do(func() { log("failed to notify systemd: " + err.Error()) }) }
	readiness.Notify = sdnotify.Sender(socket, warn)
	if child == nil {
		return readiness, func() {}
	}
	childSocket, stop, err := systemd.Relay{Socket: socket, IsStarted: readiness.HasStarted, OnError: warn}.Start()
	if err != nil {
		log("the application cannot send notifications to systemd: " + err.Error())
		return readiness, func() {}
	}
	child.Env = append(child.Env, sdnotify.SocketVariable+"="+childSocket)
	return readiness, stop
}
