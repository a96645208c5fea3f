package faults

import (
	"context"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

// firstResponseLimit is how long a command may take although a node is frozen. Most need less than a second, and one
// that waits for the node needs at least ten.
const firstResponseLimit = 3 * time.Second

// confirmations is how long a change of a policy waits in vain for the frozen node to confirm it.
const confirmations = 5 * time.Second

// invocation is one way to run a command.
type invocation struct {
	// arguments are separated by spaces. PORT stands for a port that is open, and LISTEN for a free address.
	arguments string

	// until is the output at which a long-running command has used the cluster. Such a command tries the addresses in a
	// random order, so it runs several times.
	until string

	extra time.Duration // that the command takes after its first response
}

// invocations has the commands that need more than their usage line tells, or that do different things. All others get
// the arguments of their usage line, from placeholders.
var invocations = map[string][]invocation{
	"allow":          {{arguments: "web shop", extra: confirmations}},
	"apply":          {{arguments: "-f instances.yaml"}},
	"calls":          {{}, {arguments: "--watch -o json", until: "services"}},
	"cluster remove": {{arguments: "no-such-node"}},
	"deregister":     {{arguments: "web gone"}, {arguments: "web gone --drain 30s"}},
	"enforce":        {{arguments: "web off", extra: confirmations}},
	"health":         {{arguments: "web a healthy"}},
	"maintenance":    {{}, {arguments: "web a off"}, {arguments: "--host 127.0.0.9 off"}},
	"policy":         {{}, {arguments: "web --delete", extra: confirmations}},
	"proxy":          {{arguments: "--listen LISTEN", until: "proxy is ready"}},
	"register": {
		{arguments: "web --id b --port PORT"},
		{arguments: "web --id c --port PORT --ttl 15s --keep", until: "web c at"},
	},
	"rollout enable":  {{arguments: "web", extra: confirmations}},
	"run":             {{arguments: "web --id d --port PORT", until: "registered web d"}},
	"split":           {{arguments: "web"}, {arguments: "web --clear", extra: confirmations}},
	"sync cluster":    {{arguments: "west --remove"}},
	"sync consul":     {{arguments: "dc1 --remove"}},
	"sync docker":     {{arguments: "--host-name engine --remove"}},
	"sync kubernetes": {{arguments: "prod --remove"}},
	"token create":    {{arguments: "shop --read web"}},
	"token revoke":    {{arguments: "--old shop"}},
	"watch":           {{arguments: "web", until: "present"}},

	// To wait for each node is its job, and it confirms a failure with a second survey.
	"doctor": {{extra: 20 * time.Second}},
}

// placeholders has the values for the arguments in usage lines.
var placeholders = map[string]string{"SERVICE": "web", "ID": "a", "VERSION": "2", "FILE": "backup.snapshot"}

// Each kind of node is frozen in turn, and comes first in the addresses. The commands are found in the binary, so a new
// one is covered too. If it needs other arguments than its usage line names, it fails until it is in invocations.
func TestNoCommandWaitsForAFrozenNode(t *testing.T) {
	commands := clusterCommands(t, nil)
	for name := range invocations {
		if commands[name] == nil {
			t.Errorf("muster %s does not exist, or does not take --addr", name)
		}
	}
	for name, flags := range map[string][]string{"plain": nil, "TLS": {testcluster.Secure}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := testcluster.StartProcesses(t, 3, flags...)
			voters := slices.Clone(c.Nodes)
			replica := c.Add(append(flags, "--nonvoter")...)
			c.AwaitReady()
			shell := newShell(t, c)

			for _, role := range []string{"leader", "follower", "replica"} {
				leader := c.Leader()
				follower := voters[(slices.Index(voters, leader)+1)%len(voters)]
				byRole := map[string]*testcluster.Process{"leader": leader, "follower": follower, "replica": replica}
				frozen := byRole[role]
				working := c.Others(frozen)[0]
				frozen.Pause()
				testcluster.AwaitWrites(t, working.HTTP)
				t.Run(role, func(t *testing.T) { shell.runAll(t, frozen.HTTP+","+working.HTTP, commands) })
				frozen.Resume()
				c.AwaitReady()
			}
		})
	}
}

var (
	subcommandLine = regexp.MustCompile(`(?m)^  ([a-z]+) +[A-Z]`)
	usageLine      = regexp.MustCompile(`Usage:\n  muster [a-z ]*[a-z](.*) \[flags\]`)
	optionalPart   = regexp.MustCompile(`\[.*\]`)
)

// clusterCommands returns the invocations of the commands below a path that take --addr, by name.
func clusterCommands(t *testing.T, path []string) map[string][]invocation {
	muster := func(arguments ...string) string {
		output, err := exec.CommandContext(t.Context(), testcluster.Binary(t), arguments...).Output()
		if err != nil {
			t.Fatalf("muster %v: %v", arguments, err)
		}
		return string(output)
	}
	found := map[string][]invocation{}
	help := muster(append(slices.Clone(path), "--help")...)
	for _, subcommand := range subcommandLine.FindAllStringSubmatch(help, -1) {
		if name := subcommand[1]; !slices.Contains([]string{"muster", "help", "completion"}, name) {
			maps.Copy(found, clusterCommands(t, append(slices.Clone(path), name)))
		}
	}

	name := strings.Join(path, " ")
	isOnlyAGroup := slices.Contains([]string{"", "rollout", "snapshot", "sync", "tls", "token"}, name)
	if isOnlyAGroup || !strings.Contains(help, "--addr strings") {
		return found
	}
	if found[name] = invocations[name]; found[name] == nil {
		var arguments []string
		required := optionalPart.ReplaceAllString(usageLine.FindStringSubmatch(help)[1], "")
		for word := range strings.FieldsSeq(required) {
			arguments = append(arguments, placeholders[word])
		}
		found[name] = []invocation{{arguments: strings.Join(arguments, " ")}}
	}
	return found
}

// shell runs commands against a cluster, in a directory with the files that they need.
type shell struct {
	dir  string
	env  []string
	port string // accepts connections
}

func newShell(t *testing.T, c *testcluster.Processes) *shell {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	s := &shell{dir: t.TempDir(), env: os.Environ(), port: fmt.Sprint(listener.Addr().(*net.TCPAddr).Port)}
	if node := c.Nodes[0]; node.PKI != "" {
		s.env = append(s.env, "MUSTER_TLS_DIR="+node.OperatorDir())
	}
	testutil.WriteFile(t, filepath.Join(s.dir, "instances.yaml"),
		"owner: files\ninstances: [{service: db, address: 127.0.0.1, port: 5432}]\n")
	for _, line := range []string{"register web --id a --port 1", "snapshot save backup.snapshot"} {
		if output, err := s.command(t.Context(), t, c.Nodes[0].HTTP, line).CombinedOutput(); err != nil {
			t.Fatalf("muster %s: %v: %s", line, err, output)
		}
	}
	return s
}

func (s *shell) command(ctx context.Context, t *testing.T, addresses, line string) *exec.Cmd {
	line = strings.NewReplacer("PORT", s.port, "LISTEN", testutil.FreeAddress(t)).Replace(line)
	command := exec.CommandContext(ctx, testcluster.Binary(t), strings.Fields(line)...)
	command.Dir = s.dir
	command.Env = append(slices.Clone(s.env), "MUSTER_ADDR="+addresses)
	return command
}

// runAll runs one command after the other, because some of them change the leader or the whole state.
func (s *shell) runAll(t *testing.T, addresses string, commands map[string][]invocation) {
	for _, name := range slices.Sorted(maps.Keys(commands)) {
		for _, i := range commands[name] {
			line := strings.TrimSpace(name + " " + i.arguments)
			runs := 1
			if i.until != "" {
				runs = 3
			}
			for range runs {
				if err := s.run(t, addresses, line, i); err != nil {
					t.Errorf("muster %s: %v", line, err)
				}
			}
		}
	}
}

// run returns an error unless the command gets a response in time. That may be a refusal, such as "not found".
func (s *shell) run(t *testing.T, addresses, line string, i invocation) error {
	limit := firstResponseLimit + i.extra
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	var output testutil.LogBuffer
	command := s.command(ctx, t, addresses, line)
	command.Stdout, command.Stderr = &output, &output
	start := time.Now()
	if err := command.Start(); err != nil {
		return err
	}
	logTime := func() { t.Logf("%s: %s", line, time.Since(start).Round(time.Millisecond)) }
	if i.until != "" {
		defer func() {
			_ = command.Process.Signal(syscall.SIGTERM) // It may have failed already.
			_ = command.Wait()
		}()
		defer logTime() // The stop does not count.
		return testcluster.Poll(ctx, func(context.Context) error {
			if !strings.Contains(output.String(), i.until) {
				return fmt.Errorf("%q is missing in the output: %s", i.until, output.String())
			}
			return nil
		})
	}

	_ = command.Wait()
	logTime()
	const ok, failed, notFound, conflict = 0, 1, 3, 6
	switch status := command.ProcessState.ExitCode(); {
	case ctx.Err() != nil:
		return fmt.Errorf("it has not ended within %s: %s", limit, output.String())
	case status == ok, status == notFound, status == conflict, status == failed && line == "doctor":
		return nil
	default:
		return fmt.Errorf("exit status %d: %s", status, output.String())
	}
}
