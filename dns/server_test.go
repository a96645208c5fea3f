package dns

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
)

// fixture is a server on real ports, with a node in memory.
type fixture struct {
	testing.TB
	log     *memlog.Log
	member  *memlog.Member
	server  *Server
	address string
}

func newFixture(t testing.TB, options ...func(*node.Config)) fixture {
	f := fixture{TB: t, log: memlog.New("cluster")}
	t.Cleanup(f.log.Close)
	f.member = f.log.Join("n1", "", options...)
	ports, err := Listen(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	domains := []string{"SD.example.com", "c1.consul"}
	f.server, f.address = New(f.member.Node, domains, 5*time.Second,
		slog.New(slog.NewTextHandler(failingWriter{}, nil))), ports.Addr()
	t.Cleanup(concurrent.Start(context.Background(), func(ctx context.Context) { f.server.Serve(ctx, ports) }))
	return f
}

// failingWriter fails the test for each line in the log. The server logs only panics.
type failingWriter struct{}

func (failingWriter) Write(line []byte) (int, error) { panic(string(line)) }

func (f fixture) propose(c fsm.Command) fsm.Result {
	f.Helper()
	result, err := f.member.Propose(f.Context(), c)
	if err != nil {
		f.Fatal(err)
	}
	return result
}

func (f fixture) register(i registry.Instance) {
	f.Helper()
	f.propose(fsm.Write{Operations: []operation.Operation{operation.Register{Instance: i.Normalize()}}})
}

func (f fixture) exchange(network string, query *dns.Msg) *dns.Msg {
	f.Helper()
	reply, _, err := (&dns.Client{Net: network, Timeout: time.Minute}).Exchange(query, f.address)
	if err != nil {
		f.Fatal(err)
	}
	return reply
}

// want sends a query such as "web.service.muster. A". It expects the response code and the data of all records, sorted.
func (f fixture) want(query, want string) {
	f.Helper()
	name, recordType, _ := strings.Cut(query, " ")
	reply := f.exchange("udp", new(dns.Msg).SetQuestion(name, dns.StringToType[recordType]))
	var records []string
	for _, r := range slices.Concat(reply.Answer, reply.Extra, reply.Ns) {
		data := strings.TrimPrefix(r.String(), r.Header().String())
		if soa, ok := r.(*dns.SOA); ok {
			data = fmt.Sprint("SOA ", soa.Hdr.Name, " ", soa.Minttl)
		}
		if records = append(records, data); r.Header().Ttl != 5 || !reply.Authoritative {
			f.Errorf("%s: got %v, want an authoritative answer with the TTL 5", query, reply)
		}
	}
	slices.Sort(records)
	if got := strings.Join(append([]string{dns.RcodeToString[reply.Rcode]}, records...), ", "); got != want {
		f.Errorf("%s: got %q, want %q", query, got, want)
	}
}

func TestNames(t *testing.T) {
	f := newFixture(t)
	f.register(registry.Instance{Service: "Web", Address: "10.0.0.1", Port: 80, Tags: []string{"v1.2"}})
	f.register(registry.Instance{Service: "web", Address: "10.0.0.1", Port: 81, Weight: 7, Tags: []string{"Blue"}})
	f.register(registry.Instance{Service: "web", Address: "2001:db8::1", Port: 80})
	f.register(registry.Instance{
		Service: "web", Address: "10.0.0.9", Port: 80, Checks: []registry.Check{{Type: registry.CheckTCP}},
	})
	f.register(registry.Instance{Service: "db", Address: "db.example", Port: 5432})
	f.register(registry.Instance{
		Service: "slow", ID: "slow:10.0.0.2", Address: "10.0.0.2",
		Consul: &registry.Consul{Host: "10.0.0.2", ID: "slow", WarningWeight: 3},
		Checks: []registry.Check{{Type: registry.CheckTTL, Status: registry.Warning, Consul: &registry.ConsulCheck{}}},
	})
	const noData, noName = "NOERROR, SOA muster. 5", "NXDOMAIN, SOA muster. 5"
	for query, want := range map[string]string{
		"web.service.muster. A":                             "NOERROR, 10.0.0.1",
		"WEB.Service.DC1.Consul. AAAA":                      "NOERROR, 2001:db8::1",
		"v1.2.web.service.muster. SRV":                      "NOERROR, 1 100 80 0a000001.addr.muster., 10.0.0.1",
		"_web._blue.service.consul. SRV":                    "NOERROR, 1 7 81 0a000001.addr.consul., 10.0.0.1",
		"_slow._tcp.dc1.muster. SRV":                        "NOERROR, 1 3 0 0a000002.addr.muster., 10.0.0.2",
		"db.service.muster. A":                              "NOERROR, db.example.",
		"db.service.muster. SRV":                            "NOERROR, 1 100 5432 db.example.",
		"consul.service.muster. A":                          "NOERROR, 127.0.0.1",
		"N1.node.muster. A":                                 "NOERROR, 127.0.0.1",
		"10.0.0.2.node.dc1.muster. A":                       "NOERROR, 10.0.0.2",
		"20010db8000000000000000000000001.addr.muster. ANY": "NOERROR, 2001:db8::1",
		"muster. SOA":                                       noData,
		"slow.service.muster. AAAA":                         noData,
		"web.service.muster. MX":                            noData,
		"service.muster. A":                                 noData,
		"dc1.muster. A":                                     noData,
		"_tcp.service.muster. A":                            noData,
		"red.web.service.muster. A":                         noName,
		"web.service.dc2.muster. A":                         noName,
		"none.service.muster. A":                            noName,
		"none.node.muster. A":                               noName,
		"0a00.addr.muster. A":                               noName,
		"example.com. A":                                    "REFUSED",
		". NS":                                              "REFUSED",
		"muster. AXFR":                                      "REFUSED",
	} {
		f.want(query, want)
	}
}

func TestQualifiedNamesAndTheirParents(t *testing.T) {
	f := newFixture(t)
	f.register(registry.Instance{Service: "web", Address: "10.0.0.1", Port: 80, Tags: []string{"v1.2.RC"}})
	f.register(registry.Instance{
		Service: "web", ID: "web:10.0.0.2", Address: "10.0.0.2", Port: 80, Tags: []string{"blue"},
		Consul: &registry.Consul{Host: "10.0.0.2", ID: "web", Details: `{"Ports":[{"Name":"Admin","Port":90}]}`},
	})
	const (
		admin  = "NOERROR, 1 100 90 0a000002.addr.consul., 10.0.0.2"
		noData = "NOERROR, SOA consul. 5"
		noName = "NXDOMAIN, SOA consul. 5"
	)
	for query, want := range map[string]string{
		"web.service.DC1.dc.consul. A":                   "NOERROR, 10.0.0.1, 10.0.0.2",
		"n1.node.dc1.dc.consul. A":                       "NOERROR, 127.0.0.1",
		"_web._tcp.service.admin.port.consul. SRV":       admin,
		"_web._blue.admin.port.dc1.dc.consul. SRV":       admin,
		"blue.web.service.dc1.dc.admin.port.consul. SRV": admin,
		"web.service.admin.port.consul. A":               "NOERROR, 10.0.0.2",

		"dc.consul. A":                    noData,
		"dc1.dc.consul. A":                noData,
		"port.dc1.dc.consul. A":           noData,
		"admin.port.consul. A":            noData,
		"service.admin.port.consul. A":    noData,
		"rc.web.service.consul. A":        noData,
		"2.rc.web.service.dc1.consul. A":  noData,
		"c.web.service.consul. A":         noName,
		"v1.web.service.consul. A":        noName,
		"web.service.dc2.dc.consul. A":    noName,
		"web.service.x.port.consul. SRV":  noName,
		"web.service.x.peer.consul. A":    noName,
		"service.dc1.dc.dc1.dc.consul. A": noName,
	} {
		f.want(query, want)
	}
}

func TestCanaryIsListedFromItsSecondStepUntilItIsRejected(t *testing.T) {
	f := newFixture(t)
	register := func(version string, checks ...registry.Check) {
		f.register(registry.Instance{
			Service: "web", Address: "10.0.0." + version, Port: 80,
			Metadata: map[string]string{"version": version}, Checks: checks,
		})
	}
	const query = "web.service.muster. A"
	register("1")
	policy := registry.Policy{Service: "web", AutoRollout: new(registry.Duration(time.Hour))}
	enabledAt := f.propose(fsm.PolicyChange{Policy: policy}).Index
	register("2")
	f.want(query, "NOERROR, 10.0.0.1")
	f.propose(fsm.DecideRollout{Service: "web", ID: enabledAt + 1, State: registry.RolloutRunning})
	f.want(query, "NOERROR, 10.0.0.1, 10.0.0.2")
	f.propose(fsm.RolloutChange{Service: "web", Version: "2", Action: api.RolloutAbort})
	f.want(query, "NOERROR, 10.0.0.1")
	register("1", registry.Check{Type: registry.CheckTCP}) // It is unhealthy until its check passes.
	f.want(query, "NOERROR, 10.0.0.2")
}

func TestSRVRecordsScaleConsulsDefaultWeight(t *testing.T) {
	f := newFixture(t)
	fromConsul := map[string]string{"muster.owner": "consul:dc1"}
	f.register(registry.Instance{Service: "web", Address: "a.example", Port: 1, Weight: 1, Metadata: fromConsul})
	f.register(registry.Instance{Service: "web", Address: "b.example", Port: 2})
	f.want("web.service.muster. SRV", "NOERROR, 1 100 1 a.example., 1 100 2 b.example.")
}

func TestFurtherDomains(t *testing.T) {
	f := newFixture(t)
	f.register(registry.Instance{Service: "web", Address: "10.0.0.1", Port: 80})
	for query, want := range map[string]string{
		"web.service.dc1.sd.Example.com. SRV": "NOERROR, 1 100 80 0a000001.addr.sd.example.com., 10.0.0.1",
		"none.service.sd.example.com. A":      "NXDOMAIN, SOA sd.example.com. 5",
		"web.service.c1.consul. A":            "NOERROR, 10.0.0.1",
		"web.service.dc1.consul. A":           "NOERROR, 10.0.0.1",
		"web.service.xsd.example.com. A":      "REFUSED",
		`web.service\.sd.example.com. A`:      "REFUSED",
		"example.com. NS":                     "REFUSED",
	} {
		f.want(query, want)
	}
}

// largerCluster adds nodes with different addresses for DNS.
type largerCluster struct{ node.Admin }

func (c largerCluster) Nodes() []api.Node {
	self := c.Admin.Nodes()[0]
	self.DNS = "10.0.0.1:53"
	return []api.Node{
		self,
		{ID: "same-machine", Gossip: "10.0.0.1:7312", DNS: "10.0.0.1:54", Health: api.NodeHealthy},
		{ID: "all-interfaces", Gossip: "10.0.0.2:7302", DNS: "[::]:53", Health: api.NodeHealthy},
		{ID: "loopback", Gossip: "10.0.0.3:7302", DNS: "127.0.0.1:53", Health: api.NodeHealthy},
		{ID: "no-dns", Gossip: "10.0.0.4:7302", Health: api.NodeHealthy},
		{ID: "dead", Gossip: "10.0.0.5:7302", DNS: "10.0.0.5:53", Health: api.NodeUnreachable},
	}
}

func TestZoneHasNameServers(t *testing.T) {
	for _, access := range []*node.Access{nil, {}} {
		f := newFixture(t, func(c *node.Config) { c.Access, c.Admin = access, largerCluster{c.Admin} })
		f.want("Muster. NS", "NOERROR, 0a000001.addr.muster., 0a000002.addr.muster., 10.0.0.1, 10.0.0.2")
		f.want("c1.consul. NS", "NOERROR, 0a000001.addr.c1.consul., 0a000002.addr.c1.consul., 10.0.0.1, 10.0.0.2")
		f.want("0a000002.addr.muster. A", "NOERROR, 10.0.0.2")
		f.want("ns.muster. A", "NOERROR, 10.0.0.1, 10.0.0.2")
		f.want("service.muster. NS", "NOERROR, SOA muster. 5")
	}
}

func TestOwnAliasesAreFollowed(t *testing.T) {
	f := newFixture(t, func(c *node.Config) { c.Access = &node.Access{Public: []string{"p*"}} })
	addresses := map[string]string{
		"p": "10.0.0.1", "p1": "p.service.muster", "p2": "p1.service.consul", "p-loop": "p-loop.service.muster",
		"p-gone": "p-none.service.muster", "p-secret": "secret.service.muster", "secret": "10.0.0.2",
	}
	for n := 3; n <= maxNames; n++ {
		addresses[fmt.Sprint("p", n)] = fmt.Sprintf("p%d.service.muster", n-1)
	}
	for service, address := range addresses {
		f.register(registry.Instance{Service: service, Address: address, Port: 80})
	}
	for query, want := range map[string]string{
		"p2.service.muster. A":         "NOERROR, 10.0.0.1, p.service.muster., p1.service.consul.",
		"p2.service.muster. CNAME":     "NOERROR, p1.service.consul.",
		"p1.service.muster. AAAA":      "NOERROR, SOA muster. 5, p.service.muster.",
		"p1.service.muster. SRV":       "NOERROR, 1 100 80 p.service.muster., 10.0.0.1",
		"p16.service.muster. A":        "SERVFAIL",
		"p-loop.service.muster. A":     "SERVFAIL",
		"p-loop.service.muster. SRV":   "NOERROR, 1 100 80 p-loop.service.muster.",
		"p-gone.service.muster. A":     "NXDOMAIN, SOA muster. 5, p-none.service.muster.",
		"p-secret.service.muster. A":   "NOERROR, secret.service.muster.",
		"p-secret.service.muster. SRV": "NOERROR, 1 100 80 secret.service.muster.",
	} {
		f.want(query, want)
	}
}

func TestLargeServiceIsTruncatedOverUDP(t *testing.T) {
	f := newFixture(t)
	for n := range 500 {
		f.register(registry.Instance{Service: "web", Address: fmt.Sprintf("10.0.%d.%d", n/250, n%250), Port: 80})
	}
	var firsts []string
	for _, test := range []struct {
		network      string
		recordType   uint16
		size         uint16 // 0 without EDNS
		answers, all int    // at least; with the additional records
	}{
		{"udp", dns.TypeA, 0, 29, 29},
		{"udp", dns.TypeA, 1232, 74, 75},
		{"udp", dns.TypeA, 8192, 500, 501},
		{"udp", dns.TypeSRV, 0, 11, 11},
		{"udp", dns.TypeSRV, 21_000, 500, 501}, // Only additional records are missing.
		{"tcp", dns.TypeSRV, 0, 500, 1000},
	} {
		query := new(dns.Msg).SetQuestion("web.service.muster.", test.recordType)
		if test.size > 0 {
			query.SetEdns0(test.size, false)
		}
		reply := f.exchange(test.network, query)
		if got := len(reply.Answer); got < test.answers || got+len(reply.Extra) < test.all ||
			reply.Truncated != (got < 500) {
			t.Fatalf("%+v: got %d answers and %d additional records, truncated: %t", test, got, len(reply.Extra),
				reply.Truncated)
		}
		firsts = append(firsts, reply.Answer[0].String()+reply.Answer[1].String())
	}
	if len(slices.Compact(firsts[:3])) == 1 {
		t.Errorf("three answers begin with %s, want a random order", firsts[0])
	}
}

// startingLog is the log of a node that has not caught up since its start.
type startingLog struct{ node.Log }

func (startingLog) Age() (time.Duration, bool) { return 0, false }

func TestNodeAnswersWithoutALeaderButNotBeforeItHasCaughtUp(t *testing.T) {
	f := newFixture(t)
	f.register(registry.Instance{Service: "web", Address: "10.0.0.1", Port: 80})
	f.log.SetLeader(nil)
	f.want("web.service.muster. A", "NOERROR, 10.0.0.1")
	newFixture(t, func(c *node.Config) { c.Log = startingLog{c.Log} }).want("web.service.muster. A", "SERVFAIL")
}

func TestSecureNodeAnswersOnlyForPublicServices(t *testing.T) {
	f := newFixture(t, func(c *node.Config) { c.Access = &node.Access{Public: []string{"web"}} })
	for service, address := range map[string]string{"web": "10.0.0.1", "db": "10.0.0.3"} {
		onHost := &registry.Consul{Host: address, ID: "i"}
		f.register(registry.Instance{Service: service, ID: "i:" + address, Address: address, Consul: onHost})
	}
	f.want("WEB.service.muster. A", "NOERROR, 10.0.0.1")
	f.want("10.0.0.1.node.muster. A", "NOERROR, 10.0.0.1")
	for _, name := range []string{"db.service", "none.service", "consul.service"} {
		f.want(name+".muster. A", "REFUSED")
	}
	for _, name := range []string{"10.0.0.3.node", "n1.node"} {
		f.want(name+".muster. A", "NXDOMAIN, SOA muster. 5")
	}
}

func TestOtherMessagesGetAnError(t *testing.T) {
	f := newFixture(t)
	newer := new(dns.Msg).SetQuestion("muster.", dns.TypeSOA).SetEdns0(1232, false)
	newer.IsEdns0().SetVersion(1)
	for message, want := range map[*dns.Msg]int{
		newer: dns.RcodeBadVers, new(dns.Msg): dns.RcodeFormatError,
		new(dns.Msg).SetUpdate("muster."): dns.RcodeNotImplemented,
	} {
		if got := f.exchange("tcp", message).Rcode; got != want {
			t.Errorf("got the response code %d, want %d for %v", got, want, message)
		}
	}
}

// FuzzMessage expects no answer, or a valid one that is no larger than the query allows.
func FuzzMessage(f *testing.F) {
	for _, name := range []string{
		"web.service.muster.", "_web._a.dc1.consul.", "n1.node.consul.", "7f000001.addr.muster.",
	} {
		packet, _ := new(dns.Msg).SetQuestion(name, dns.TypeSRV).SetEdns0(600, true).Pack()
		f.Add(packet)
	}
	shared := newFixture(f)
	for n := range 50 {
		shared.register(registry.Instance{Service: "web", Address: fmt.Sprintf("10.0.0.%d", n), Port: 80})
	}
	f.Fuzz(func(t *testing.T, packet []byte) {
		answer := shared.server.respond(t.Context(), node.Caller{}, packet, false)
		if answer == nil {
			return
		}
		var query, reply dns.Msg
		_ = query.Unpack(packet)
		size := dns.MinMsgSize
		if edns := query.IsEdns0(); edns != nil {
			size = max(size, int(edns.UDPSize()))
		}
		if err := reply.Unpack(answer); err != nil || !reply.Response || query.Response || len(answer) > size {
			t.Fatalf("got %d bytes with %v, %v for %v; want a response of at most %d bytes", len(answer), &reply, err,
				&query, size)
		}
	})
}
