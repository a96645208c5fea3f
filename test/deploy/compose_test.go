package deploy

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/otlp"
	"github.com/musterhq/muster/test/testcluster"
)

var composeNodes = []string{"muster1", "muster2", "muster3"}

// composeService is a service in the output of docker-compose config.
type composeService struct {
	Image, Hostname string
	Command         []string
	Environment     map[string]string
	ReadOnly        bool              `json:"read_only"`
	StopGracePeriod registry.Duration `json:"stop_grace_period"`
	Healthcheck     struct {
		Test    []string
		Timeout registry.Duration
	}
	Ports []struct {
		HostIP              string `json:"host_ip"`
		Published, Protocol string
		Target              int
	}
	Volumes []struct {
		Type, Source, Target string
		ReadOnly             bool `json:"read_only"`
	}
}

func composeServices(t *testing.T, profiles string) map[string]composeService {
	t.Helper()
	testutil.RequireTools(t, "docker-compose")
	return parseCompose(t,
		newShell(t).run(t, "COMPOSE_PROFILES="+profiles+" docker-compose -f deploy/compose.yaml config --format json"))
}

func parseCompose(t *testing.T, output string) map[string]composeService {
	t.Helper()
	var project struct{ Services map[string]composeService }
	must(t, json.Unmarshal([]byte(output), &project))
	return project.Services
}

func TestComposeFile(t *testing.T) {
	t.Parallel()
	for name, s := range composeServices(t, "") {
		if !slices.Contains(composeNodes, name) || s.Environment["OTEL_EXPORTER_OTLP_ENDPOINT"] != "" {
			t.Errorf("%s has %v, want only nodes without traces by default", name, s.Environment)
		}
	}
	for name, s := range composeServices(t, "monitoring,demo") {
		for _, port := range s.Ports {
			if port.HostIP != "127.0.0.1" {
				t.Errorf("%s publishes port %s at %q, want only loopback", name, port.Published, port.HostIP)
			}
		}
		for _, volume := range s.Volumes {
			if _, err := os.Stat(volume.Source); volume.Type == "bind" && err != nil {
				t.Errorf("%s mounts a missing file: %v", name, err)
			}
		}
	}
}

func TestComposeCluster(t *testing.T) {
	t.Parallel()
	e := newEngine(t, composeServices(t, "monitoring,demo"))
	jaeger := otlp.Start(t)
	e.addresses.Store("jaeger", e.bridge.Address)
	portForward(t, e.bridge.Address+":4318", func() string { return strings.TrimPrefix(jaeger.URL, "http://") })

	e.up(t, "muster1")
	await(t, func() error { return caller{}.get(t.Context(), "http://127.0.0.1:7300/healthz", nil) })
	if e.checkHealth("muster1") == nil {
		t.Error("the first node is healthy without a cluster")
	}
	e.up(t, composeNodes[1:]...)
	e.awaitHealthy(t, composeNodes...)
	w := startWriter(t, caller{}, "http://127.0.0.1:7300", "http://127.0.0.1:7310", "http://127.0.0.1:7320")
	w.wantNoLoss(t)

	t.Log("rolling restart")
	for _, name := range composeNodes {
		e.down(t, name)
		e.up(t, name)
		e.awaitHealthy(t, name)
		w.wantNoLoss(t)
	}
	t.Log("down and up")
	e.down(t, composeNodes...)
	e.up(t, composeNodes...)
	e.awaitHealthy(t, composeNodes...)
	w.wantNoLoss(t)

	wantAddress(t, "tcp", "127.0.0.1:7323", "muster1.node.muster.", e.running["muster1"].link.Address)
	await(t, func() error {
		if !slices.ContainsFunc(jaeger.Spans(), func(s otlp.Span) bool { return s.Instance == "muster2" }) {
			return errors.New("no span of muster2 has arrived at the address of Jaeger")
		}
		return nil
	})
	t.Run("Prometheus", func(t *testing.T) {
		testutil.RequireTools(t, "prometheus")
		e.up(t, "prometheus")
		for path, want := range map[string]string{
			`query?query=sum(muster_ready{job="muster"})`: `,"3"]`,
			`query?query=sum(up{job="muster-services"})`:  `,"3"]`,
			"rules": "MusterWritesFailing",
		} {
			await(t, func() error {
				response, err := testcluster.Get(t.Context(), "http://127.0.0.1:9090/api/v1/"+path)
				if err == nil && !strings.Contains(string(response.Body), want) {
					err = fmt.Errorf("%s: got %s, want %s", path, response.Body, want)
				}
				return err
			})
		}
	})
	t.Run("demo", func(t *testing.T) { checkDemo(t, e) })
	t.Log("TLS, tokens and the CA for services")
	e.down(t, composeNodes...)
	sh := newShell(t)
	sh.run(t, testcluster.Binary(t)+
		" tls init --node muster1=muster1,127.0.0.1 --node muster2=muster2,127.0.0.1 --node muster3=muster3,127.0.0.1")
	sh.run(t, "chown -R 65532 pki/muster?")
	e.services = parseCompose(t,
		sh.run(t, "docker-compose -f deploy/compose.yaml -f deploy/compose.secure.yaml config --format json"))
	e.up(t, composeNodes...)
	e.awaitHealthy(t, composeNodes...)
	operator, err := tls.LoadX509KeyPair(sh.dir+"/pki/operator/tls.crt", sh.dir+"/pki/operator/tls.key")
	must(t, err)
	wantCertificate(t, caller{tls: &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{operator}}},
		"https://127.0.0.1:7310")
}

func checkDemo(t *testing.T, e *engine) {
	testutil.RequireTools(t, "busybox")
	e.up(t, "ingress", "register-shop1", "register-shop2", "shop1", "shop2")
	for off, want := range map[string]string{"1": "version 2", "2": "version 1"} {
		policy := fmt.Sprintf(`{"split": {%q: 0}}`, off)
		must(t, caller{}.do(t.Context(), http.MethodPut, "http://127.0.0.1:7300/v1/policies/shop", policy, nil))
		await(t, func() error {
			for range 20 {
				response, err := testcluster.Get(t.Context(), "http://127.0.0.1:7308/")
				if !strings.Contains(string(response.Body), want) {
					return errors.Join(err, fmt.Errorf("got %s, want only %s", response.Body, want))
				}
			}
			return nil
		})
	}
}

// wantCertificate fails unless a node issues a certificate to a service.
func wantCertificate(t *testing.T, c caller, node string) {
	t.Helper()
	request, err := auth.NewCertificateRequest()
	must(t, err)
	must(t, c.do(t.Context(), http.MethodPost, node+"/v1/certificates",
		fmt.Sprintf(`{"service": "web", "csr": %q}`, request.CSR), nil))
}

// wantAddress waits until a DNS server answers with one address for a name.
func wantAddress(t *testing.T, network, server, name, want string) {
	t.Helper()
	await(t, func() error {
		response, _, err := (&dns.Client{Net: network}).ExchangeContext(t.Context(),
			new(dns.Msg).SetQuestion(name, dns.TypeA), server)
		if err == nil && (len(response.Answer) != 1 || dns.Field(response.Answer[0], 1) != want) {
			err = fmt.Errorf("%s answers %v, want %s", server, response, want)
		}
		return err
	})
}

// engine replaces Docker. Each start of a service has a new container and a new address.
type engine struct {
	services  map[string]composeService
	bridge    *testcluster.Bridge
	volumes   string
	running   map[string]composeContainer
	addresses sync.Map // of the running services, by name
	log       testutil.LogBuffer
}

type composeContainer struct {
	*container
	*process
	ports []net.Listener
}

func newEngine(t *testing.T, services map[string]composeService) *engine {
	t.Helper()
	require(t, noContainers)
	e := &engine{
		services: services, bridge: testcluster.NewBridge(t, "compose", "10.78.0."),
		volumes: t.TempDir(), running: map[string]composeContainer{},
	}
	serveNames(t, e.bridge.Address, 0, func(name string) []string {
		if address, ok := e.addresses.Load(name); ok {
			return []string{address.(string)}
		}
		return nil
	})
	t.Cleanup(func() {
		for _, c := range e.running {
			c.kill()
			must(t, c.link.Detach())
		}
		if t.Failed() {
			t.Logf("output of the containers:\n%s", &e.log)
		}
	})
	return e
}

func (e *engine) up(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		s := e.services[name]
		c := e.create(t, s)
		e.addresses.Store(name, c.link.Address)
		fmt.Fprintf(&e.log, "--- %s starts at %s\n", name, c.link.Address)
		p, err := c.start(&e.log, append([]string{c.mounts[0].target}, s.Command...)...)
		must(t, err)
		var ports []net.Listener
		for _, port := range s.Ports {
			if port.Protocol == "tcp" {
				target := fmt.Sprint(c.link.Address, ":", port.Target)
				ports = append(ports, portForward(t, port.HostIP+":"+port.Published, func() string { return target }))
			}
		}
		e.running[name] = composeContainer{c, p, ports}
	}
}

// create returns the container of a service. Its first mount is the entry point.
func (e *engine) create(t *testing.T, s composeService) *container {
	t.Helper()
	binary, user := mount{testcluster.Binary(t), imageEntryPoint, true}, imageUser
	if strings.HasPrefix(s.Image, "prom/prometheus:") {
		path, err := exec.LookPath("prometheus")
		must(t, err)
		binary, user = mount{path, "/bin/prometheus", true}, 65534
	} else if strings.HasPrefix(s.Image, "busybox:") {
		path, err := exec.LookPath("busybox")
		must(t, err)
		binary, user = mount{path, "/bin/busybox", true}, 65534
	} else if s.Image != image {
		t.Fatalf("got the image %s, want %s", s.Image, image)
	}
	link, err := e.bridge.Attach()
	must(t, err)
	c := &container{
		link: link, hostname: s.Hostname, dir: t.TempDir(),
		resolvConf: "nameserver " + e.bridge.Address + "\noptions ndots:0\n",
		mounts:     []mount{binary}, readOnly: s.ReadOnly,
		user: syscall.Credential{Uid: uint32(user), Gid: uint32(user)},
	}
	for name, value := range s.Environment {
		c.env = append(c.env, name+"="+value)
	}
	for _, v := range s.Volumes {
		if v.Type == "volume" { // A new volume gets the owner of the directory in the image.
			v.Source = filepath.Join(e.volumes, v.Source)
			must(t, errors.Join(os.MkdirAll(v.Source, 0o755), os.Chown(v.Source, user, user)))
		}
		c.mounts = append(c.mounts, mount{v.Source, v.Target, v.ReadOnly})
	}
	return c
}

func (e *engine) down(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		c := e.running[name]
		must(t, c.stop(time.Duration(e.services[name].StopGracePeriod)))
		for _, port := range c.ports {
			must(t, port.Close())
		}
		e.addresses.Delete(name)
		delete(e.running, name)
		must(t, c.link.Detach())
	}
}

func (e *engine) checkHealth(name string) error {
	check := e.services[name].Healthcheck
	if check.Test[0] != "CMD" {
		return fmt.Errorf("the image has no shell for the health check %q", check.Test)
	}
	var output testutil.LogBuffer
	p, err := e.running[name].start(&output, check.Test[1:]...)
	if err != nil {
		return err
	}
	if err := p.wait(time.Duration(check.Timeout)); err != nil {
		return fmt.Errorf("%s is unhealthy: %w: %s", name, err, &output)
	}
	return nil
}

func (e *engine) awaitHealthy(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		await(t, func() error { return e.checkHealth(name) })
	}
}
