package sites

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/fakeservice"
	"github.com/musterhq/muster/test/subprocess"
	"github.com/musterhq/muster/test/testcluster"
)

const (
	roundTrip = 80 * time.Millisecond
	service   = "payments"
	leaseTTL  = 15 * time.Second // the default
	dnsPort   = "8600"

	// sourceFailing is what a sync logs when it cannot read the other site.
	sourceFailing = "continuing with last known state"

	// soon is the limit for a change that a watch reports. Without the watch, it would take up to 10 s.
	soon = 4 * time.Second

	// eventually is the limit for a change that waits for timeouts.
	eventually = time.Minute
)

func TestMain(m *testing.M) {
	if subprocess.RunRole(map[string]subprocess.Role{fakeservice.Role: fakeservice.Run}) {
		return
	}
	if err := testcluster.EnterNamespace(); err != nil {
		fmt.Fprintln(os.Stderr, err)
	}
	testcluster.RunTests(m)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// site is one of the two, with the files of its operator.
type site struct {
	*testcluster.Site
	t     *testing.T
	other *site
	dir   string // the working directory of commands
	sync  *process
}

// start returns two sites that trust each other, and whose syncs run.
func start(t *testing.T) (link *testcluster.Sites, east, west *site) {
	t.Helper()
	link = testcluster.StartSites(t, roundTrip, "--dns-addr", "0.0.0.0:"+dnsPort, "--public", service)
	east = &site{Site: link.East, t: t, dir: t.TempDir()}
	west = &site{Site: link.West, t: t, dir: t.TempDir(), other: east}
	east.other = west

	eastCA := east.readPKI("services.crt")
	east.trustServicesOf(west.readPKI("services.crt"))
	west.trustServicesOf(eastCA)
	for _, s := range []*site{east, west} {
		s.writeFile("other-ca.crt", s.other.readPKI(auth.CAFile))
		s.writeFile("other.token", s.other.createToken(s.Name, "--read", service, "--read", "search*"))
		s.writeFile("sync.token", s.createToken(s.other.Name+"-sync", "--write", service, "--write", "search*"))
		s.muster("allow", service, "shop")
		s.muster("enforce", service, "on")
		s.startSync()
	}
	east.sync.awaitOutput("no healthy instances at either site")
	west.sync.awaitOutput("no healthy instances at either site")
	return link, east, west
}

func (s *site) pki() string    { return s.Nodes[0].PKI }
func (s *site) caFile() string { return filepath.Join(s.pki(), auth.CAFile) }

func (s *site) readPKI(name string) string {
	content, err := os.ReadFile(filepath.Join(s.pki(), name))
	must(s.t, err)
	return string(content)
}

func (s *site) writeFile(name, content string) {
	testutil.WriteFile(s.t, filepath.Join(s.dir, name), content)
}

func (s *site) trustServicesOf(certificate string) {
	testutil.WriteFile(s.t, filepath.Join(s.pki(), "services.crt"), s.readPKI("services.crt")+certificate)
	s.muster("tls", "issue", "--dir", s.pki(), "--services")
	s.awaitReloads(1)
}

// awaitReloads waits until each node has loaded changed files a number of times.
func (s *site) awaitReloads(times int) {
	for _, node := range s.Nodes {
		testutil.Eventually(s.t, eventually, func() error {
			if got := strings.Count(node.Log(), "reloaded changed files"); got < times {
				return fmt.Errorf("%s has reloaded its files %d times, want %d", node.Name, got, times)
			}
			return nil
		})
	}
}

// command returns a command of the operator, which runs with a prefix.
func (s *site) command(prefix []string, args ...string) *exec.Cmd {
	line := slices.Concat(prefix, []string{testcluster.Binary(s.t)}, args)
	cmd := exec.CommandContext(s.t.Context(), line[0], line[1:]...)
	cmd.Dir = s.dir
	cmd.Env = append(os.Environ(), "MUSTER_ADDR="+s.Addresses(), "MUSTER_TLS_DIR="+s.Nodes[0].OperatorDir())
	return cmd
}

// muster returns the standard output of a command that must succeed.
func (s *site) muster(args ...string) string {
	s.t.Helper()
	var stderr strings.Builder
	cmd := s.command(s.Prefix(), args...)
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		s.t.Fatalf("%s: muster %s: %v\n%s%s", s.Name, strings.Join(args, " "), err, output, &stderr)
	}
	return string(output)
}

func (s *site) createToken(name string, permissions ...string) string {
	var token api.CreatedToken
	output := s.muster(append([]string{"token", "create", name, "-o", "json"}, permissions...)...)
	must(s.t, json.Unmarshal([]byte(output), &token))
	return token.Secret
}

// process is a command in the background.
type process struct {
	t      *testing.T
	cmd    *exec.Cmd
	output testutil.LogBuffer
}

func (s *site) background(args ...string) *process {
	p := &process{t: s.t, cmd: s.command(s.Prefix(), args...)}
	p.cmd.Stdout = &p.output
	p.cmd.Stderr = &p.output
	must(s.t, p.cmd.Start())
	s.t.Cleanup(func() {
		p.kill()
		if s.t.Failed() {
			s.t.Logf("%s: muster %s:\n%s", s.Name, args[0], &p.output)
		}
	})
	return p
}

func (p *process) kill() {
	_ = p.cmd.Process.Signal(syscall.SIGKILL)
	_ = p.cmd.Wait()
}

func (p *process) count(text string) int { return strings.Count(p.output.String(), text) }

func (p *process) awaitOutput(text string) {
	p.t.Helper()
	testutil.Eventually(p.t, eventually, func() error {
		if p.count(text) == 0 {
			return fmt.Errorf("the output lacks %q", text)
		}
		return nil
	})
}

// syncCommand returns the arguments of the guide. Flags replace the defaults for --service and --from.
func (s *site) syncCommand(flags ...string) []string {
	if !slices.Contains(flags, "--service") {
		flags = append(flags, "--service", service, "--service", "search*")
	}
	if !slices.Contains(flags, "--from") {
		flags = append(flags, "--from", s.other.Addresses())
	}
	return append([]string{
		"sync", "cluster", s.other.Name, "--token-file", "sync.token", "--metrics-addr", "127.0.0.1:7390",
		"--from-token-file", "other.token", "--from-ca-file", "other-ca.crt",
	}, flags...)
}

// startSync kills the sync if it runs, and starts another.
func (s *site) startSync(flags ...string) {
	if s.sync != nil {
		s.sync.kill()
	}
	s.sync = s.background(s.syncCommand(flags...)...)
}

// eastMetric returns a metric of the sync in east.
func eastMetric(t *testing.T, name string) float64 {
	t.Helper()
	response, err := testcluster.Get(t.Context(), "http://127.0.0.1:7390/metrics")
	must(t, err)
	_, rest, _ := strings.Cut(string(response.Body), "\n"+name+" ")
	text, _, _ := strings.Cut(rest, "\n")
	value, err := strconv.ParseFloat(text, 64)
	must(t, err)
	return value
}

// instance is a process of payments with the SDK, on a machine of its own. It responds with its version.
type instance struct {
	*fakeservice.Instance
	machine testcluster.Machine
}

// startInstance starts an instance whose version is the name of the site.
func (s *site) startInstance() instance { return s.startVersion(s.Name) }

func (s *site) startVersion(version string) instance {
	m := s.AddMachine()
	return instance{machine: m, Instance: fakeservice.Start(s.t, fakeservice.Config{
		Listen: m.Address + ":8000",
		Prefix: m.Prefix(),
		Registration: &fakeservice.Registration{
			Nodes: s.URLs(), Service: service, TTL: leaseTTL,
			CAFile: s.caFile(), Token: s.createToken(service, "--service", service),
		},
		Version: version, Latency: 10 * time.Millisecond,
	})}
}

// startUnderRun starts an application without the SDK, behind 'muster run --forward'.
func (s *site) startUnderRun(flags ...string) instance {
	m := s.AddMachine()
	s.writeFile("payments.token", s.createToken(service, "--service", service))
	run := []string{
		testcluster.Binary(s.t), "run", service, "--port", "8000", "--forward", "127.0.0.1:8001",
		"--addr", s.Addresses(), "--ca-file", s.caFile(), "--token-file", filepath.Join(s.dir, "payments.token"),
	}
	return instance{machine: m, Instance: fakeservice.Start(s.t, fakeservice.Config{
		Listen:  "127.0.0.1:8001",
		Prefix:  slices.Concat(m.Prefix(), run, flags, []string{"--"}),
		Version: s.Name, Latency: 10 * time.Millisecond,
	})}
}

// childOf returns the ID of a process's only child.
func childOf(t *testing.T, parent int) int {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", parent))
	for _, file := range files {
		children, _ := os.ReadFile(file)
		if pid, err := strconv.Atoi(strings.TrimSpace(string(children))); err == nil {
			return pid
		}
	}
	t.Fatal("the process has no child")
	return 0
}

// register registers an instance at an address where nothing listens. It has no check.
func (s *site) register(service, id, address string, flags ...string) {
	s.muster(append([]string{"register", service, "--id", id, "--address", address, "--port", "80"}, flags...)...)
}

// copies reads at the first node that runs.
func (s *site) copies(service string) ([]*registry.Instance, error) {
	node := s.Nodes[slices.IndexFunc(s.Nodes, (*testcluster.Process).Running)]
	response, err := testcluster.Get(s.t.Context(), node.HTTP+api.PathService(service)+"?status=any")
	if err != nil || response.Status == http.StatusNotFound {
		return nil, err
	}
	if response.Status != http.StatusOK {
		return nil, fmt.Errorf("discover %s: %s", service, response.Body)
	}
	var found api.DiscoverResponse
	err = response.Decode(&found)
	return slices.DeleteFunc(found.Instances, func(i *registry.Instance) bool { return sitecopy.Site(i.ID) == "" }), err
}

// awaitCopies waits until the copies of a service have these addresses, and returns how long that took.
func (s *site) awaitCopies(limit time.Duration, service string, want ...string) time.Duration {
	s.t.Helper()
	began := time.Now()
	testutil.Eventually(s.t, limit, func() error {
		copies, err := s.copies(service)
		if err != nil {
			return err
		}
		var got []string
		for _, i := range copies {
			got = append(got, i.Address)
		}
		if !slices.Equal(slices.Sorted(slices.Values(got)), slices.Sorted(slices.Values(want))) {
			return fmt.Errorf("%s has %d copies of %s at %q, want %q", s.Name, len(got), service,
				got[:min(len(got), 5)], want[:min(len(want), 5)])
		}
		return nil
	})
	return time.Since(began).Round(time.Millisecond)
}

// resolve returns the addresses in the DNS of a site's first node. It follows the SRV records.
func (s *site) resolve(service string) (addresses []string) {
	s.t.Helper()
	ask := func(name string, kind uint16) []dns.RR {
		server := net.JoinHostPort(s.MachineOf(s.Nodes[0]).Address, dnsPort)
		response, err := dns.Exchange(new(dns.Msg).SetQuestion(name, kind), server)
		must(s.t, err)
		return response.Answer
	}
	for _, srv := range ask(service+".service.muster.", dns.TypeSRV) {
		for _, a := range ask(srv.(*dns.SRV).Target, dns.TypeA) {
			addresses = append(addresses, a.(*dns.A).A.String())
		}
	}
	slices.Sort(addresses)
	return addresses
}

func (s *site) wantDNS(service string, want ...string) {
	s.t.Helper()
	if got := s.resolve(service); !slices.Equal(got, want) {
		s.t.Errorf("the DNS of %s has %q for %s, want %q", s.Name, got, service, want)
	}
}

func (s *site) killNodes() {
	for _, node := range s.Nodes {
		node.Kill()
	}
}

func (s *site) startNodes() {
	for _, node := range s.Nodes {
		node.Start()
	}
	s.AwaitReady()
}
