package integration

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

const (
	floodMemory = 256 // MiB of each node
	floodTime   = 20 * time.Second
	floodLeases = 100 // of the other client, with a TTL of 3 s
)

// floods are what a client at 127.0.0.9 does. It ignores refusals. Each function starts its goroutines and returns.
var floods = map[string]func(f *flood){
	"writes": func(f *flood) {
		pairs := make([]string, 58)
		for key := range pairs {
			pairs[key] = fmt.Sprintf(`"%d": "%01000d",`, key, 0)
		}
		metadata := strings.Join(pairs, "")
		f.repeat(32, func(connection, n int) string {
			operations := make([]string, 15)
			for id := range operations {
				operations[id] = fmt.Sprintf(
					`{"register": {"service": "large", "id": "%d", "address": "127.0.0.1", "port": 80,
					"metadata": {%s "version": "%d-%d"}}}`, id, metadata, connection, n)
			}
			return f.request("POST", api.PathBatch, `{"operations": [`+strings.Join(operations, ",")+"]}")
		})
		f.repeat(200, func(connection, n int) string {
			body := fmt.Sprintf(`{"address": "127.0.0.1", "port": %d}`, 1+n%1000)
			return f.request("PUT", api.PathInstance("small", strconv.Itoa(connection)), body)
		})
	},
	"filters": func(f *flood) {
		f.repeat(200, func(connection, n int) string {
			filter := strings.Repeat(fmt.Sprintf(`id matches "^.*%d.*%d$" or `, connection, n), 60) + "port == 1"
			return f.request("GET", api.PathServices+"?filter="+url.QueryEscape(filter), "")
		})
	},
	"watches": func(f *flood) {
		var names strings.Builder
		for n := range 999 {
			fmt.Fprint(&names, "&service=w", n)
		}
		f.repeat(500, func(connection, _ int) string {
			return f.request("GET", fmt.Sprint(api.PathWatch, "?service=good&ack=", connection, names.String()), "")
		})
		f.repeat(1000, func(connection, _ int) string {
			return f.request("GET", fmt.Sprint(api.PathWatch, "?all=true&filter=port+==+", 10_000+connection), "")
		})
	},
	"large events": func(f *flood) {
		f.repeat(3_000, func(int, int) string { return f.request("GET", api.PathWatch+"?service=watched", "") })
		f.repeat(1, func(_, n int) string {
			operations := make([]string, api.MaxOperations)
			for id := range operations {
				operations[id] = fmt.Sprintf(`{"register": {"service": "watched", "id": "%d", `+
					`"address": "127.0.0.1", "port": %d}}`, id, 1+n%1000)
			}
			return f.request("POST", api.PathBatch, `{"operations": [`+strings.Join(operations, ",")+"]}")
		})
	},
	"unread responses": func(f *flood) {
		f.stall(200, func(connection int) string {
			return f.request("GET", fmt.Sprint(api.PathWatch, "?all=true&filter=port+!=+", connection), "")
		})
		f.stall(200, func(connection int) string { // several, so that the buffers of the kernel are full
			return strings.Repeat(f.request("GET",
				fmt.Sprint(api.PathServices, "/s01?filter=port+!=+", connection), ""), 100)
		})
	},
	"unread cached responses": func(f *flood) {
		f.stall(2_500, func(int) string { return strings.Repeat(f.request("GET", api.PathServices+"/s01", ""), 50) })
	},
	"backups": func(f *flood) { // With TLS they are refused, because the token is not that of an operator.
		f.repeat(200, func(int, int) string { return f.request("GET", api.PathSnapshot+"?stale", "") })
	},
	"small requests": func(f *flood) { // without waiting for the responses
		f.repeat(500, func(int, int) string { return strings.Repeat(f.request("GET", api.PathHealthz, ""), 500) })
	},
	"connections": func(f *flood) { f.stall(5_000, func(int) string { return "" }) },
}

// BenchmarkFlood floods the leader of three nodes with 20,000 instances from one client, in each way and then in all
// together, without and with TLS and tokens. Another client writes, reads, watches and sends heartbeats at the same
// node. The benchmark fails if one of its requests fails, a lease expires, the leader changes, or a node exceeds its
// memory. It reports the p99 of the other client. It needs Linux.
func BenchmarkFlood(b *testing.B) {
	run := func(name string, kinds ...string) {
		b.Run(name, func(b *testing.B) { benchmarkFlood(b, kinds) })
		b.Run(name+" with TLS", func(b *testing.B) { benchmarkFlood(b, kinds, testcluster.Secure) })
	}
	run("none")
	all := slices.Sorted(maps.Keys(floods))
	for _, kind := range all {
		run(kind, kind)
	}
	run("all", all...)
	// Above the limit, many connections are closed before their first request.
	run("all but idle connections", slices.DeleteFunc(all, func(kind string) bool { return kind == "connections" })...)
}

func benchmarkFlood(b *testing.B, kinds []string, flags ...string) {
	b.Setenv("GOMEMLIMIT", fmt.Sprintf("%dKiB", floodMemory*1024*85/100))
	c := testcluster.StartProcesses(b, 3, flags...)
	deploy(b, c, 20_000, 0)
	leader := c.Leader()
	elections := sumOfMetric(b, leader, "muster_elections_total")
	f := &flood{Kinds: kinds, Access: newAccess(b, leader, "flood")}

	ctx, cancel := context.WithCancel(b.Context())
	other := startOtherClient(ctx, b, newAccess(b, leader, "other"))
	go func() {
		defer cancel()
		f.runInOwnProcess(b)
	}()
	memory := map[*testcluster.Process]int{}
	for concurrent.Sleep(ctx, 50*time.Millisecond) {
		for _, p := range c.Nodes {
			memory[p] = max(memory[p], memoryOf(b, p, "RssAnon")) // The kernel can remove pages of files.
		}
	}
	other.report()

	if now := sumOfMetric(b, leader, "muster_elections_total"); now != elections {
		b.Errorf("%v elections, want none", now-elections)
	}
	if expired := sumOfMetric(b, leader, "muster_leases_expired_total"); expired > 0 {
		b.Errorf("%v leases have expired, want none", expired)
	}
	for p, used := range memory {
		if used > floodMemory {
			b.Errorf("%s has used %d MiB, want at most %d; the leader is %s", p.Name, used, floodMemory, leader.Name)
		}
	}
	b.ReportMetric(float64(slices.Max(slices.Collect(maps.Values(memory)))), "MiB-used")
	b.ReportMetric(sumOfMetric(b, leader, "muster_limit_exceeded_total"), "refusals")
	b.ReportMetric(0, "ns/op")
}

// access is how a client reaches a node. An insecure node needs only the URL.
type access struct{ URL, CADir, Token string }

func newAccess(b *testing.B, p *testcluster.Process, name string) access {
	if p.PKI == "" {
		return access{URL: p.HTTP}
	}
	token := testcluster.CreateToken(b, p.HTTP, name,
		auth.Permissions{Read: auth.Patterns{"*"}, Write: auth.Patterns{"*"}})
	return access{p.HTTP, p.OperatorDir(), token.Secret}
}

// tlsConfig returns nil for an insecure node.
func (a access) tlsConfig() *tls.Config {
	if a.CADir == "" {
		return nil
	}
	config, err := testcluster.ClientTLS(a.CADir)
	if err != nil {
		panic(err) // The node has started with the same files.
	}
	return config
}

// flood sends requests for floodTime.
type flood struct {
	Kinds  []string
	Access access
}

// floodVariable is the environment variable that makes the test binary run a flood instead of tests.
const floodVariable = "MUSTER_TEST_FLOOD"

// runInOwnProcess runs the flood in a process of its own.
// Otherwise the other client would wait for the goroutines of the flood.
func (f *flood) runInOwnProcess(b *testing.B) {
	settings, _ := json.Marshal(f) // The type can always be encoded.
	command := exec.CommandContext(b.Context(), os.Args[0])
	command.Env = []string{floodVariable + "=" + string(settings)}
	if output, err := command.CombinedOutput(); err != nil {
		b.Errorf("the flood has failed: %v: %s", err, output)
	}
}

// runFlood is the main function of that process.
func runFlood(settings string) {
	var f flood
	if err := json.Unmarshal([]byte(settings), &f); err != nil {
		panic(err)
	}
	for _, kind := range f.Kinds {
		floods[kind](&f)
	}
	time.Sleep(floodTime)
}

func (f *flood) request(method, target, body string) string {
	header := fmt.Sprintf("Host: n\r\nContent-Length: %d\r\n", len(body))
	if f.Access.Token != "" {
		header += "Authorization: Bearer " + f.Access.Token + "\r\n"
	}
	return fmt.Sprintf("%s %s HTTP/1.1\r\n%s\r\n%s", method, target, header, body)
}

// each uses a number of connections. It opens one again a second after it was closed.
func (f *flood) each(connections int, use func(connection int, conn net.Conn)) {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 9)}}
	_, address, _ := strings.Cut(f.Access.URL, "://")
	config := f.Access.tlsConfig()
	for connection := range connections {
		go func() {
			for ; ; time.Sleep(time.Second) {
				conn, err := dialer.Dial("tcp", address)
				if err != nil {
					continue
				}
				// With many sockets in TIME_WAIT, the kernel needs seconds to find free ports.
				_ = conn.(*net.TCPConn).SetLinger(0)
				if config != nil {
					conn = tls.Client(conn, config)
				}
				use(connection, conn)
				_ = conn.Close()
			}
		}()
	}
}

// repeat sends the next requests as soon as it has the responses to the last ones.
func (f *flood) repeat(connections int, requests func(connection, n int) string) {
	f.each(connections, func(connection int, conn net.Conn) {
		responses := bufio.NewReader(conn)
		for n := 0; ; n++ {
			text := requests(connection, n)
			if _, err := io.WriteString(conn, text); err != nil {
				return
			}
			for range strings.Count(text, " HTTP/1.1\r\n") {
				response, err := http.ReadResponse(responses, nil)
				if err != nil {
					return
				}
				_, _ = io.Copy(io.Discard, response.Body)
				_ = response.Body.Close()
			}
		}
	})
}

// stall sends requests and reads nothing.
func (f *flood) stall(connections int, requests func(connection int) string) {
	f.each(connections, func(connection int, conn net.Conn) {
		_, _ = io.WriteString(conn, requests(connection))
		time.Sleep(floodTime)
	})
}

// otherClient uses a node in the usual ways, and retries no request.
type otherClient struct {
	b       *testing.B
	node    access
	running sync.WaitGroup

	mu        sync.Mutex
	durations map[string][]time.Duration
}

func startOtherClient(ctx context.Context, b *testing.B, node access) *otherClient {
	leased := make([]registry.Instance, floodLeases)
	heartbeats := make([]string, floodLeases)
	for n := range leased {
		leased[n] = registry.Instance{Service: "good", ID: strconv.Itoa(n), Address: "127.0.0.1", Port: 80}
		leased[n].Lease = &registry.Lease{TTL: registry.Duration(3 * time.Second)}
		heartbeats[n] = fmt.Sprintf(`{"service": "good", "id": "%d"}`, n)
	}
	registerInBatches(b, node.URL, leased)

	c := &otherClient{b: b, node: node, durations: map[string][]time.Duration{}}
	for kind, next := range map[string]func(n int) (method, target, body string){
		"write": func(n int) (string, string, string) {
			return "PUT", api.PathInstance("good", "changing"), fmt.Sprintf(`{"address": "127.0.0.1", "port": %d}`, 1+n)
		},
		"discover": func(n int) (string, string, string) {
			return "GET", fmt.Sprint(api.PathServices, "/good?filter=port+!=+", n), ""
		},
		"heartbeat": func(int) (string, string, string) {
			return "POST", api.PathHeartbeats, `{"instances": [` + strings.Join(heartbeats, ",") + "]}"
		},
		"watch": func(int) (string, string, string) { return "GET", api.PathWatch + "?service=good&ack=good", "" },
	} {
		c.running.Go(func() {
			client := &http.Client{
				Transport: &http.Transport{TLSClientConfig: node.tlsConfig()}, Timeout: 20 * time.Second,
			}
			defer client.CloseIdleConnections()
			for n := 0; concurrent.Sleep(ctx, 20*time.Millisecond); n++ {
				method, target, body := next(n)
				c.call(client, kind, method, target, body)
			}
		})
	}
	return c
}

// call measures a request. Of a watch it reads only the first snapshot.
func (c *otherClient) call(client *http.Client, kind, method, target, body string) {
	start := time.Now()
	r, err := http.NewRequestWithContext(c.b.Context(), method, c.node.URL+target, strings.NewReader(body))
	var response *http.Response
	if err == nil {
		if c.node.Token != "" {
			r.Header.Set("Authorization", "Bearer "+c.node.Token)
		}
		response, err = client.Do(r)
	}
	if err != nil {
		c.b.Errorf("%s: %v", kind, err)
		return
	}
	defer func() { _ = response.Body.Close() }()
	var last string
	for lines := bufio.NewReader(response.Body); err == nil && last != "event: snapshot\n"; {
		var line string
		if line, err = lines.ReadString('\n'); line != "" {
			last = line
		}
	}
	if response.StatusCode >= 300 || (err != nil && (kind == "watch" || !errors.Is(err, io.EOF))) {
		c.b.Errorf("%s: status %d, %v: %.200s", kind, response.StatusCode, err, last)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.durations[kind] = append(c.durations[kind], time.Since(start))
}

func (c *otherClient) report() {
	c.running.Wait()
	for kind, durations := range c.durations {
		slices.Sort(durations)
		c.b.ReportMetric(float64(durations[len(durations)*99/100].Microseconds())/1000, "p99-"+kind+"-ms")
	}
}
