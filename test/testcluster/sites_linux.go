package testcluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
)

// Sites are two networks with a slow link between them. Each has a secure cluster of three nodes, with
// CAs of its own. The nodes of East are at 10.1.0.1 to 10.1.0.3, and those of West at 10.2.0.1 to
// 10.2.0.3. The test process is in East.
type Sites struct {
	East, West *Site

	isCut atomic.Bool
}

// Site is a network with a cluster. Its router is a network namespace with a bridge.
type Site struct {
	*Processes
	Name string

	t        testing.TB
	router   string // "" for the namespace of the test
	network  string // such as "10.1.0."
	machines int
	hosts    map[*Process]Machine
}

// Machine is a network namespace at a [Site].
type Machine struct {
	Address string

	site *Site
	name string
}

// StartSites starts both clusters with more flags for each node, and waits until they are ready. The
// TestMain of the package must call [EnterNamespace].
func StartSites(t testing.TB, roundTrip time.Duration, flags ...string) *Sites {
	t.Helper()
	if !InNamespace() {
		testutil.SkipUnavailable(t, "this machine does not allow network namespaces")
	}
	s := &Sites{East: newSite(t, "east", "", "10.1.0."), West: newSite(t, "west", "west", "10.2.0.")}
	s.connect(t, roundTrip/2)
	for _, site := range []*Site{s.East, s.West} {
		site.startNodes(flags)
	}
	s.East.AwaitReady()
	s.West.AwaitReady()
	return s
}

// Cut drops all packets between the sites, until [Sites.Heal].
func (s *Sites) Cut() { s.isCut.Store(true) }

// Heal ends [Sites.Cut].
func (s *Sites) Heal() { s.isCut.Store(false) }

func newSite(t testing.TB, name, router, network string) *Site {
	t.Helper()
	s := &Site{Name: name, t: t, router: router, network: network, hosts: map[*Process]Machine{}}
	if router != "" {
		s.ip("", "netns add "+router)
		t.Cleanup(func() { s.ip("", "netns del "+router) })
	}
	s.ip(router,
		"link set lo up",
		fmt.Sprintf("link add %s address %s type bridge", name, hardwareAddress(testAddress)),
		fmt.Sprintf("addr add %s%d/24 dev %s", network, testAddress, name),
		"link set "+name+" up",
	)
	t.Cleanup(func() { s.ip(router, "link del "+name) })

	forward := append(s.Prefix(), "sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward")
	if err := run(forward[0], forward[1:]...); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *Site) ip(namespace string, commands ...string) {
	s.t.Helper()
	if err := ip(namespace, commands...); err != nil {
		s.t.Fatal(err)
	}
}

// Prefix returns a command that runs its further arguments at the router of the site, and keeps the
// process ID.
func (s *Site) Prefix() []string {
	if s.router == "" {
		return nil
	}
	return []string{"nsenter", "--net=/run/netns/" + s.router}
}

// AddMachine adds a machine with the next address.
func (s *Site) AddMachine() Machine {
	s.t.Helper()
	s.machines++
	m := Machine{Address: fmt.Sprint(s.network, s.machines), site: s, name: fmt.Sprint(s.Name, s.machines)}
	s.ip("", "netns add "+m.name)
	s.ip(s.router,
		fmt.Sprintf("link add %s type veth peer name eth0 netns %[1]s", m.name),
		fmt.Sprintf("link set %s master %s up", m.name, s.Name),
	)
	s.t.Cleanup(func() { // Delete the link first: a deleted namespace keeps its links for some time.
		s.ip(s.router, "link del "+m.name)
		s.ip("", "netns del "+m.name)
	})
	s.ip(m.name,
		"link set lo up",
		fmt.Sprintf("addr add %s/24 dev eth0", m.Address),
		"link set eth0 up",
		fmt.Sprintf("route add default via %s%d", s.network, testAddress),
	)
	return m
}

// MachineOf returns the machine of a node.
func (s *Site) MachineOf(node *Process) Machine { return s.hosts[node] }

// Prefix is like [Site.Prefix] for the machine.
func (m Machine) Prefix() []string { return []string{"nsenter", "--net=/run/netns/" + m.name} }

// Disconnect takes the machine off the network. Its processes keep running, and no connection is closed.
func (m Machine) Disconnect() { m.site.ip(m.site.router, "link set "+m.name+" down") }

// Reconnect ends [Machine.Disconnect].
func (m Machine) Reconnect() { m.site.ip(m.site.router, "link set "+m.name+" up") }

func (s *Site) startNodes(flags []string) {
	s.t.Helper()
	var machines []Machine
	var gossip []string
	for range 3 {
		m := s.AddMachine()
		machines = append(machines, m)
		gossip = append(gossip, m.Address+":7302")
	}
	flags = slices.Concat(joinFlags(gossip), []string{"--bootstrap-expect", "3", Secure}, flags)

	s.Processes = &Processes{t: s.t}
	dir := tempDir(s.t)
	for _, m := range machines {
		at := addresses{http: m.Address + ":7300", peer: m.Address + ":7301", gossip: m.Address + ":7302"}
		p := newProcess(s.t, dir, filepath.Join(dir, m.name), m.name, at, flags)
		p.SetPrefix(m.Prefix()...)
		s.hosts[p] = m
		s.Nodes = append(s.Nodes, p)
		s.IssueCertificate(p)
		p.Start()
	}
}

// IssueCertificate lets the CA in [Process.PKI] issue a certificate with the address of a node, which
// clients need. The other nodes of this package have only the name localhost.
func (s *Site) IssueCertificate(node *Process) {
	s.t.Helper()
	ca, err := auth.OpenCA(node.PKI, "")
	if err == nil {
		hosts := []string{s.hosts[node].Address, "localhost"}
		_, err = ca.Issue(auth.Subject{Role: auth.RoleNode, Name: node.Name, Hosts: hosts})
	}
	if err != nil {
		s.t.Fatal(err)
	}
}

// Addresses returns the addresses of the nodes as a value for --addr.
func (s *Site) Addresses() string {
	return strings.ReplaceAll(strings.Join(s.URLs(), ","), "https://", "")
}

// connect gives each router a tun interface, and copies the packets between the two.
func (s *Sites) connect(t testing.TB, delay time.Duration) {
	t.Helper()
	east := s.East.openTunnelTo(s.West)
	west := s.West.openTunnelTo(s.East)
	var running sync.WaitGroup
	running.Go(func() { s.copyPackets(east, west, delay) })
	running.Go(func() { s.copyPackets(west, east, delay) })
	t.Cleanup(func() {
		_ = errors.Join(east.Close(), west.Close())
		running.Wait()
	})
}

func (s *Site) openTunnelTo(other *Site) *os.File {
	s.t.Helper()
	name := "to-" + other.Name
	tunnel, err := openInterface(name, unix.IFF_TUN)
	if err != nil {
		testutil.SkipUnavailable(s.t, "packets can't be delayed: %v", err)
	}
	if s.router != "" {
		s.ip("", fmt.Sprintf("link set %s netns %s", name, s.router))
	}
	// Without src, the kernel could choose an address of another test, to which the other site has no route.
	route := fmt.Sprintf("route add %s0/24 dev %s src %s%d", other.network, name, s.network, testAddress)
	s.ip(s.router, "link set "+name+" up", route)
	return tunnel
}

// copyPackets keeps the order of the packets, and returns when from is closed.
func (s *Sites) copyPackets(from, to *os.File, delay time.Duration) {
	type packet struct {
		data []byte
		due  time.Time
	}
	const maxInFlight = 10_000
	inFlight := make(chan packet, maxInFlight)
	var delivering sync.WaitGroup
	delivering.Go(func() {
		for p := range inFlight {
			time.Sleep(time.Until(p.due))
			if !s.isCut.Load() {
				_, _ = to.Write(p.data) // A link may lose packets.
			}
		}
	})
	defer delivering.Wait()
	defer close(inFlight)

	buffer := make([]byte, maxFrame)
	for {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		inFlight <- packet{data: slices.Clone(buffer[:n]), due: time.Now().Add(delay)}
	}
}
