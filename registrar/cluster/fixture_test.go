package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/musterhq/muster/api/apiclient"
	musterhttp "github.com/musterhq/muster/http"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/memnet"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

// moment is enough for a change without a retry.
const moment = 100 * time.Millisecond

// world has real nodes and syncs in virtual time.
type world struct {
	*testing.T
	network memnet.Network
	log     testutil.LogBuffer
}

func withSites(t *testing.T, test func(w *world, east, west *site)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t}
		test(w, w.newSite("east"), w.newSite("west"))
	})
}

func (w *world) must(_ any, err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) wantLog(text string, times int) {
	w.Helper()
	if got := strings.Count(w.log.String(), text); got != times {
		w.Errorf("the log has %q %d times, want %d\n%s", text, got, times, &w.log)
	}
}

// site is a cluster, at first of one node.
type site struct {
	*world
	name, url string
	handler   atomic.Pointer[http.Handler]
	client    *apiclient.Client // of the test; its link never fails
	clusters  int
	raftLog   *memlog.Log
	followers []string // URLs
}

func (w *world) newSite(name string) *site {
	s := &site{world: w, name: name}
	server := w.network.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		(*s.handler.Load()).ServeHTTP(w, r)
	}))
	w.Cleanup(server.Close)
	s.url = server.URL
	s.rebuild()
	return s
}

// rebuild puts an empty cluster at the address of the site.
func (s *site) rebuild() {
	s.clusters++
	s.raftLog = memlog.New(fmt.Sprint(s.name, s.clusters))
	s.Cleanup(s.raftLog.Close)
	node, err := musterhttp.New(musterhttp.Config{Node: s.raftLog.Join("n1", s.url).Node})
	s.must(nil, err)
	s.handler.Store(new(node.Handler()))
	s.client = s.connect(new(link))
}

func (s *site) addFollower() *memlog.Member {
	member := s.raftLog.Join("follower", "")
	node, err := musterhttp.New(musterhttp.Config{Node: member.Node})
	s.must(nil, err)
	server := s.network.NewServer(node.Handler())
	s.Cleanup(server.Close)
	s.followers = append(s.followers, server.URL)
	return member
}

func (s *site) connect(l *link) *apiclient.Client {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := s.network.DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return l.carry(conn)
	}
	c, err := apiclient.NewWith(apiclient.Options{
		Addresses: append([]string{s.url}, s.followers...), Transport: &http.Transport{DialContext: dial},
	})
	s.must(nil, err)
	s.Cleanup(c.Close)
	return c
}

// instance returns an instance of web, whose host name tells its site.
func (s *site) instance(id string) registry.Instance {
	return registry.Instance{Service: "web", ID: id, Address: id + "." + s.name, Port: 80}
}

func (s *site) register(ids ...string) {
	s.Helper()
	for _, id := range ids {
		s.put(s.instance(id))
	}
}

func (s *site) put(i registry.Instance) {
	s.Helper()
	s.must(apiclient.Do(s.Context(), s.client, apiclient.Register(i)))
}

func (s *site) deregister(id string) {
	s.Helper()
	s.must(apiclient.Do(s.Context(), s.client, apiclient.Deregister("web", id, 0)))
}

func (s *site) instances(service string) []*registry.Instance {
	// A service without instances is an error.
	response, _ := apiclient.Do(s.Context(), s.client,
		apiclient.Discover(service, apiclient.Query{Status: registry.StatusAny}))
	return response.Body.Instances
}

func (s *site) copies(service string) []*registry.Instance {
	return slices.DeleteFunc(s.instances(service), func(i *registry.Instance) bool { return sitecopy.Site(i.ID) == "" })
}

// wantCopies waits, and then expects the sorted addresses of the copies of web. They must be healthy.
func (s *site) wantCopies(after time.Duration, want string) {
	s.Helper()
	synctest.Sleep(after)
	if got := addressesOf(s.copies("web")); got != want {
		s.Fatalf("%s has the copies %q, want %q\n%s", s.name, got, want, &s.log)
	}
}

func addressesOf(instances []*registry.Instance) string {
	var addresses []string
	for _, i := range instances {
		if i.Discoverable() {
			addresses = append(addresses, i.Address)
		} else {
			addresses = append(addresses, i.Address+"!")
		}
	}
	slices.Sort(addresses)
	return strings.Join(addresses, " ")
}

// link is the way from a sync to a cluster.
type link struct {
	mu    sync.Mutex
	state linkState
	conns []*linkConn
}

type linkState int

const (
	up       linkState = iota
	refusing           // Connections end with an error.
	dropping           // Connections hang for good, also after the link is up again.
)

func (l *link) set(state linkState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.state = state
	if state == up {
		return
	}
	for _, c := range l.conns {
		c.hangs.Store(true)
		if state == refusing {
			_ = c.Close()
		}
	}
	l.conns = nil
}

func (l *link) carry(conn net.Conn) (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.state == refusing {
		_ = conn.Close()
		return nil, syscall.ECONNREFUSED
	}
	c := &linkConn{Conn: conn}
	c.hangs.Store(l.state == dropping)
	l.conns = append(l.conns, c)
	return c, nil
}

type linkConn struct {
	net.Conn
	hangs atomic.Bool
}

func (c *linkConn) Read(b []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(b); err != nil || !c.hangs.Load() {
			return n, err
		}
	}
}

func (c *linkConn) Write(b []byte) (int, error) {
	if c.hangs.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// syncProcess copies services to one site from another.
type syncProcess struct {
	to, from          *site
	services          []string
	toLocal, toRemote link

	loop *registrar.Loop
	stop func() // nil while the sync does not run
}

func (s *site) syncFrom(from *site, services ...string) *syncProcess {
	p := &syncProcess{to: s, from: from, services: services}
	p.restart()
	return p
}

func (p *syncProcess) kill() {
	if p.stop != nil {
		p.stop()
		p.stop = nil
	}
}

func (p *syncProcess) restart() {
	p.kill()
	p.startIfStopped()
}

func (p *syncProcess) startIfStopped() {
	if p.stop != nil {
		return
	}
	log := slog.New(slog.NewTextHandler(&p.to.log, nil)).With("at", p.to.name)
	source := &Source{
		Local:    p.to.connect(&p.toLocal),
		Remote:   p.from.connect(&p.toRemote),
		Owner:    registrar.Cluster.Owner(p.from.name),
		Services: p.services,
	}
	loop := registrar.NewLoop(log)
	p.loop = loop
	p.stop = concurrent.Start(p.to.Context(), func(ctx context.Context) {
		_ = loop.Run(ctx, &registrar.Owner{Name: source.Owner, Client: source.Local}, source.Follow(log))
	})
	p.to.Cleanup(p.stop)
}

func (p *syncProcess) metric(name string) float64 {
	metrics := prometheus.NewRegistry()
	metrics.MustRegister(p.loop.Metrics()...)
	families, err := metrics.Gather()
	p.to.must(nil, err)
	for _, family := range families {
		if family.GetName() == name {
			return family.GetMetric()[0].GetGauge().GetValue()
		}
	}
	p.to.Fatalf("there is no metric %s", name)
	return 0
}
