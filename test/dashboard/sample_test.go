//go:build !race

package dashboard

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

var zones = []string{"eu-1a", "eu-1b", "eu-1c"}

// startCluster starts a process in each zone.
func startCluster(t testing.TB) *testcluster.Processes {
	t.Helper()
	c := testcluster.PrepareProcesses(t, len(zones), "--bootstrap-expect", "3")
	for n, p := range c.Nodes {
		p.AddFlags("--zone", zones[n])
		p.Start()
	}
	c.AwaitReady()
	return c
}

// startNode starts a cluster of one process, and returns its base URL.
func startNode(t testing.TB) string {
	t.Helper()
	p := testcluster.StartProcess(t)
	if err := p.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return p.HTTP
}

// instances returns n instances that alternate between the zones. Those of "payments" have the ids p1, p2 and so on.
func instances(service string, n int) []registry.Instance {
	all := make([]registry.Instance, n)
	for k := range all {
		all[k] = registry.Instance{
			Service: service, ID: fmt.Sprintf("%c%d", service[0], k+1), Zone: zones[k%3],
			Address: fmt.Sprintf("127.%d.%d.%d", k%3+1, k/200, 40+k%200), Port: 8443,
			Metadata: map[string]string{"version": "2.8.0"},
		}
	}
	return all
}

func encode(t testing.TB, value any) string {
	t.Helper()
	text, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func register(t testing.TB, node string, all ...registry.Instance) {
	t.Helper()
	operations := make([]string, len(all))
	for n := range all {
		operations[n] = encode(t, api.BatchOperation{Register: &all[n]})
	}
	testcluster.Batch(t, node, operations)
}

func send(t testing.TB, method, target, body string) {
	t.Helper()
	if r, err := testcluster.Do(t.Context(), method, target, body); err != nil || r.Status != http.StatusOK {
		t.Fatalf("%s %s: %v, status %d, %s, want 200", method, target, err, r.Status, r.Body)
	}
}

func instanceURL(node, service, id string) string {
	return node + "/v1/services/" + url.PathEscape(service) + "/instances/" + url.PathEscape(id)
}

func report(t testing.TB, node, service, id string, status registry.Status, output string) {
	t.Helper()
	send(t, http.MethodPut, instanceURL(node, service, id)+"/health",
		encode(t, api.HealthReport{Status: status, Output: output}))
}

func reportCalls(t testing.TB, node string, reports ...api.CallReport) {
	t.Helper()
	send(t, http.MethodPost, node+"/v1/heartbeats", encode(t, api.HeartbeatRequest{Calls: reports}))
}

// machine responds to the requests at one address, until it is closed or unresponsive.
type machine struct {
	http.Server
	address      *net.TCPAddr
	status       atomic.Int32
	unresponsive atomic.Bool
}

func newMachine(t testing.TB, ip string, status int32) *machine {
	t.Helper()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", ip+":0")
	if err != nil {
		t.Fatal(err)
	}
	m := &machine{address: listener.Addr().(*net.TCPAddr)}
	m.status.Store(status)
	m.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if m.unresponsive.Load() {
			<-r.Context().Done()
		}
		w.WriteHeader(int(m.status.Load()))
	})
	go func() { _ = m.Serve(listener) }()
	t.Cleanup(func() { _ = m.Close() })
	return m
}

// host moves instances to the machine, and gives them a health check.
func (m *machine) host(zone string, all ...*registry.Instance) {
	for _, i := range all {
		i.Zone, i.Address, i.Port = zone, m.address.IP.String(), m.address.Port
		i.Checks = []registry.Check{{Type: registry.CheckHTTP, Interval: registry.Duration(time.Second)}}
		i.Lease = &registry.Lease{TTL: registry.Duration(time.Hour)}
	}
}

// registerShop registers 48 healthy services. The returned function lets the machine 127.2.0.31 fail, and cuts off one
// zone of gate-scanner.
func registerShop(t testing.TB, node string) (fail func()) {
	t.Helper()
	var all []registry.Instance
	for n, name := range strings.Fields(
		`accounts admin audit barcodes basket catering chat checkout currency delays email
		events-intake fare-rules fares feature-flags fraud gate-api geo identity invoices jobs journey-planner
		kiosk-api loyalty media mobile-api notifications partner-api push realtime recommendations reports scheduler
		search seat-map sessions
		stations tax tickets timetable vouchers web`) {
		all = append(all, instances(name, []int{6, 3, 3, 9, 6, 2, 12}[n%7])...)
	}
	payments, refunds, ledger := instances("payments", 9), instances("refunds", 2), instances("ledger", 6)
	sms, booking, scanners := instances("sms", 3), instances("booking", 9), instances("gate-scanner", 12)
	for n := range payments {
		newMachine(t, payments[n].Address, http.StatusOK).host(payments[n].Zone, &payments[n])
	}
	payments[6].Weight, payments[6].Metadata["version"] = 10, "2.9.0-rc1"
	newMachine(t, "127.3.0.23", http.StatusTooManyRequests).host("eu-1c", &payments[2])
	failing, cutOff := newMachine(t, "127.2.0.31", http.StatusOK), newMachine(t, "127.3.0.9", http.StatusOK)
	failing.host("eu-1b", &payments[4], &payments[7], &refunds[0], &refunds[1], &ledger[1], &sms[1], &booking[1])
	cutOff.host("eu-1c", &scanners[2], &scanners[5], &scanners[8], &scanners[11])
	register(t, node, slices.Concat(all, payments, refunds, ledger, sms, booking, scanners)...)
	return func() {
		_ = failing.Close()
		cutOff.unresponsive.Store(true)
	}
}

// reportShopCalls reports one minute of calls between the services of registerShop.
func reportShopCalls(t testing.TB, node string) {
	t.Helper()
	var request api.HeartbeatRequest
	for _, c := range []struct {
		from, to      string
		count, failed uint64
		milliseconds  time.Duration
	}{
		{"web", "checkout", 18000, 162, 410}, {"mobile-api", "checkout", 25000, 225, 396},
		{"kiosk-api", "checkout", 1300, 11, 430},
		{"partner-api", "checkout", 1900, 17, 402}, {"admin", "refunds", 12, 12, 1}, {"admin", "reports", 48, 0, 900},
		{"checkout", "payments", 6000, 126, 380}, {"checkout", "refunds", 54, 54, 1},
		{"checkout", "fares", 43000, 0, 60},
		{"checkout", "basket", 47000, 0, 12}, {"checkout", "loyalty", 5400, 0, 33}, {"checkout", "tax", 5800, 0, 8},
		{"payments", "ledger", 5700, 108, 340}, {"payments", "fraud", 5800, 0, 85},
		{"payments", "currency", 2400, 0, 7},
		{"booking", "payments", 720, 14, 371}, {"gate-api", "gate-scanner", 8400, 520, 2000},
		{"ledger", "audit", 5700, 0, 28},
	} {
		request.Calls = append(request.Calls, api.CallReport{
			From: c.from, To: c.to, Period: registry.Duration(time.Minute), Count: c.count, Failed: c.failed,
			Latencies: []api.LatencyBucket{
				{UpTo: registry.Duration(c.milliseconds * time.Millisecond), Count: c.count},
			},
		})
	}
	send(t, http.MethodPost, node+"/v1/heartbeats", encode(t, request))
}
