package apiclient

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/concurrent"
)

// tlsNode is a node with HTTP/2.
type tlsNode struct {
	handshakeDelay time.Duration
	handle         http.HandlerFunc // nil for a success after [tlsNodes.responseDelay]
}

// tlsNodes are nodes, and a client of the SDK's kind.
type tlsNodes struct {
	*Client
	servers       []*httptest.Server
	dials         atomic.Int32
	refuse        atomic.Bool
	responseDelay atomic.Int64

	mu    sync.Mutex
	conns []*breakableConn
}

// breakableConn loses all that it sends once it is broken, like a connection that a firewall has forgotten.
type breakableConn struct {
	net.Conn
	broken atomic.Bool
}

func (c *breakableConn) Write(b []byte) (int, error) {
	if c.broken.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func startTLSNodes(t *testing.T, nodes ...tlsNode) *tlsNodes {
	n := &tlsNodes{}
	var addresses []string
	for _, node := range nodes {
		addresses = append(addresses, n.start(t, node))
	}
	n.connect(t, addresses, func(address string) string { return address })
	return n
}

// startBehindBalancer starts nodes behind one address, which leads each connection to the next node.
func startBehindBalancer(t *testing.T, nodes ...tlsNode) *tlsNodes {
	n := &tlsNodes{}
	for _, node := range nodes {
		n.start(t, node)
	}
	n.connect(t, []string{"https://localhost:7300"}, func(string) string {
		return n.servers[int(n.dials.Load()-1)%len(nodes)].Listener.Addr().String()
	})
	return n
}

func (n *tlsNodes) start(t *testing.T, node tlsNode) (url string) {
	if node.handle == nil {
		node.handle = func(w http.ResponseWriter, r *http.Request) {
			concurrent.Sleep(r.Context(), time.Duration(n.responseDelay.Load()))
			respondOK(w, r)
		}
	}
	server := &httptest.Server{
		Listener:    network.Listen(),
		Config:      &http.Server{Handler: node.handle, ErrorLog: log.New(io.Discard, "", 0)},
		EnableHTTP2: true,
		TLS: &tls.Config{
			NextProtos: []string{"h2", "http/1.1"},
			GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
				concurrent.Sleep(t.Context(), node.handshakeDelay)
				return nil, t.Context().Err()
			},
		},
	}
	server.StartTLS()
	t.Cleanup(server.Close)
	n.servers = append(n.servers, server)
	return server.URL
}

func (n *tlsNodes) connect(t *testing.T, addresses []string, route func(address string) string) {
	n.Client = clientWith(t, Options{Addresses: addresses, Hedge: true, TLS: &tls.Config{InsecureSkipVerify: true}})
	n.base.DialContext = func(ctx context.Context, protocol, address string) (net.Conn, error) {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.dials.Add(1)
		if n.refuse.Load() {
			return nil, syscall.ECONNREFUSED
		}
		conn, err := network.DialContext(ctx, protocol, route(address))
		if err != nil {
			return nil, err
		}
		n.conns = append(n.conns, &breakableConn{Conn: conn})
		return n.conns[len(n.conns)-1], nil
	}
}

func (n *tlsNodes) breakConnections() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, conn := range n.conns {
		conn.broken.Store(true)
	}
}

// read makes concurrent reads, and returns how many have failed.
func (n *tlsNodes) read(t *testing.T, calls int, timeout time.Duration) int32 {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	var failed atomic.Int32
	concurrent.ForEach(make([]int, calls), func(int) {
		if _, err := Do(ctx, n.Client, ListServices(Query{})); err != nil {
			failed.Add(1)
		}
	})
	return failed.Load()
}

func (n *tlsNodes) write(t *testing.T, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	_, err := Do(ctx, n.Client, Call[struct{}]{write(http.MethodPut, "/", "body")})
	return err
}

// watch watches until the end of the test. Its consumer calls handle.
func (n *tlsNodes) watch(t *testing.T, services []string, handle func(api.Event)) {
	t.Cleanup(concurrent.Start(t.Context(), func(ctx context.Context) {
		for e := range Watch(ctx, n.Client, WatchRequest{Services: services}, func(Interruption) {}) {
			handle(e)
		}
	}))
	synctest.Wait()
}

func (n *tlsNodes) wantDials(t *testing.T, want int32) {
	t.Helper()
	synctest.Wait()
	if got := n.dials.Load(); got != want {
		t.Errorf("%d dials, want %d", got, want)
	}
}

// bookmarks returns a node that sends a bookmark with an age every 10 s. If the age is high, it refuses other requests.
func bookmarks(age time.Duration) tlsNode {
	return tlsNode{handle: func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == api.PathWatch:
			for running := true; running; running = concurrent.Sleep(r.Context(), 10*time.Second) {
				fmt.Fprintf(w, `{"event":"bookmark","id":7,"data":{"index":7,"age":"%s"}}`+"\n", age)
				_ = http.NewResponseController(w).Flush()
			}
		case age > MaxWatchAge:
			failing(api.CodeNoLeader, "")(w, r)
		default:
			respondOK(w, r)
		}
	}}
}

func TestWatchAndCallsShareOneConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startTLSNodes(t, bookmarks(0), bookmarks(0))
		nodes.watch(t, []string{"payments"}, func(api.Event) {})
		for range 10 {
			if nodes.read(t, 50, time.Second) > 0 || nodes.write(t, time.Second) != nil {
				t.Error("a call has failed")
			}
			time.Sleep(time.Minute)
		}
		nodes.wantDials(t, 1)
	})
}

func TestSlowConsumerOfAWatchDoesNotHoldBackCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent atomic.Int64
		flooding := tlsNode{handle: func(w http.ResponseWriter, r *http.Request) {
			for r.URL.Path == api.PathWatch && r.Context().Err() == nil {
				n, _ := fmt.Fprintf(w, `{"event":"bookmark","data":{"text":"%9000s"}}`+"\n", "")
				sent.Add(int64(n))
			}
			respondOK(w, r)
		}}
		nodes := startTLSNodes(t, flooding, flooding)
		nodes.watch(t, []string{"payments"}, func(api.Event) { <-t.Context().Done() })
		if err := nodes.write(t, time.Millisecond); err != nil || sent.Load() > 2*streamWindow {
			t.Errorf("got %v after %d bytes of events, want a response and about one window", err, sent.Load())
		}
		nodes.wantDials(t, 1)
	})
}

func TestWatchOfManyServicesUsesHTTP1(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var version atomic.Int32
		nodes := startTLSNodes(t, tlsNode{handle: func(w http.ResponseWriter, r *http.Request) {
			version.Store(int32(r.ProtoMajor))
			bookmarks(0).handle(w, r)
		}})
		nodes.watch(t, slices.Repeat([]string{strings.Repeat("a", 30)}, 1000), func(api.Event) {})
		if version.Load() != 1 {
			t.Errorf("the watch has used HTTP/%d", version.Load())
		}
	})
}

func TestClientThatStartsWithAWriteNeedsOneSlowHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := tlsNode{handshakeDelay: 3 * time.Second}
		nodes := startTLSNodes(t, slow, slow, slow)
		nodes.responseDelay.Store(int64(2 * time.Second))
		if err := nodes.write(t, time.Minute); err != nil || nodes.read(t, 20, time.Minute) > 0 {
			t.Errorf("a call has failed: %v", err)
		}
		time.Sleep(time.Minute)
		nodes.wantDials(t, 1)
	})
}

// net/http alone dials for each call (golang/go#13957).
func TestReadsShareSlowHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := tlsNode{handshakeDelay: 3 * time.Second}
		nodes := startTLSNodes(t, slow, slow, slow)
		nodes.responseDelay.Store(int64(100 * time.Millisecond))
		if failed := nodes.read(t, 20, time.Minute); failed > 0 {
			t.Errorf("%d of 20 calls failed", failed)
		}
		nodes.wantDials(t, 2) // of a try and a hedged try
	})
}

// See golang/go#59017.
func TestHandshakeOutlastsShortDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := tlsNode{handshakeDelay: 2 * time.Second}
		nodes := startTLSNodes(t, slow, slow)
		for start := time.Now(); nodes.read(t, 1, 300*time.Millisecond) > 0; {
			if nodes.dials.Load() > 2 || time.Since(start) > 3*time.Second {
				t.Fatalf("no success after %s and %d dials", time.Since(start), nodes.dials.Load())
			}
		}
	})
}

func TestFrozenNodeDoesNotHoldUpReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startTLSNodes(t, tlsNode{handshakeDelay: time.Hour}, tlsNode{}, tlsNode{})
		nodes.responseDelay.Store(int64(100 * time.Millisecond))
		for calls := range 60 {
			start := time.Now()
			failed := nodes.read(t, calls%12, time.Minute)
			if took := time.Since(start); failed > 0 || took > localHedgeDelay+100*time.Millisecond {
				t.Fatalf("%d calls failed after %s, want success after the hedge delay", failed, took)
			}
			time.Sleep(time.Second)
		}
	})
}

func TestFirstWriteGetsPastFrozenNodesInTime(t *testing.T) {
	for _, timeout := range []time.Duration{time.Second, 10 * time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			frozen := tlsNode{handshakeDelay: time.Hour}
			nodes := startTLSNodes(t, frozen, frozen, tlsNode{})
			if err := nodes.write(t, timeout); err != nil {
				t.Errorf("with a timeout of %s: %v", timeout, err)
			}
		})
	}
}

func TestCallsShareTheBackoffOfANode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startTLSNodes(t, tlsNode{})
		nodes.refuse.Store(true)
		for range 100 {
			nodes.read(t, 10, time.Second)
			time.Sleep(100 * time.Millisecond)
		}
		if dials := nodes.dials.Load(); dials > 40 {
			t.Errorf("1,000 calls in 10 s made %d dials, want 15 to 30", dials)
		}
		nodes.refuse.Store(false)
		time.Sleep(2 * maxDialBackoff)
		if nodes.read(t, 1, time.Second) > 0 {
			t.Error("the node is not used after its backoff")
		}
	})
}

func TestOvertakenTryKeepsItsConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startTLSNodes(t, tlsNode{}, tlsNode{})
		nodes.responseDelay.Store(int64(400 * time.Millisecond))
		for range 5 {
			nodes.latencies = latencies{} // so that each call is hedged
			nodes.read(t, 1, time.Minute)
			time.Sleep(time.Second)
		}
		nodes.wantDials(t, 2)
	})
}

func TestDeadConnectionIsReplaced(t *testing.T) {
	// Without a pause, the repeated try finds it out. Otherwise a ping does.
	for pause, limit := range map[time.Duration]time.Duration{0: 2 * time.Second, 21 * time.Second: time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			nodes := startTLSNodes(t, tlsNode{})
			nodes.read(t, 1, time.Second)
			nodes.breakConnections()
			time.Sleep(pause)
			start := time.Now()
			if failed := nodes.read(t, 20, time.Minute); failed > 0 || time.Since(start) > limit {
				t.Errorf("after %s, %d calls failed in %s, want none in %s", pause, failed, time.Since(start), limit)
			}
		})
	}
}

func TestCallLeavesAnUnresponsiveNodeBehindABalancer(t *testing.T) {
	for name, first := range map[string]tlsNode{"handshake": {handshakeDelay: time.Hour}, "call": {handle: unresponsive}} {
		synctest.Test(t, func(t *testing.T) {
			nodes := startBehindBalancer(t, first, tlsNode{})
			if err := nodes.write(t, 10*time.Second); err != nil {
				t.Errorf("no response to the %s: %v", name, err)
			}
			if err := nodes.write(t, time.Millisecond); err != nil {
				t.Errorf("no response to the %s: the next call: %v", name, err)
			}
		})
	}
}

func TestWatchLeavesANodeBehindABalancer(t *testing.T) {
	ending := tlsNode{handle: func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, `{"event":"bookmark","id":7,"data":{"index":7,"age":"1m"}}`)
	}}
	for name, first := range map[string]tlsNode{"old state": bookmarks(time.Minute), "ends the watch": ending} {
		synctest.Test(t, func(t *testing.T) {
			nodes := startBehindBalancer(t, first, bookmarks(0))
			var current atomic.Bool
			nodes.watch(t, []string{"payments"}, func(e api.Event) { current.Store(strings.Contains(string(e.Data), `"0s"`)) })
			time.Sleep(time.Second)
			if !current.Load() {
				t.Errorf("%s: the watch has stayed", name)
			}
		})
	}
}

func TestOnlyReplayableRequestsAreSentAgainAfterAClose(t *testing.T) {
	for name, test := range map[string]struct {
		call     request
		requests int32
	}{
		"read":                {ListServices(Query{}).request, 3},
		"write with a key":    {write(http.MethodPut, "/", "body"), 3},
		"write without a key": {writeWithoutKey(http.MethodPut, "/", "body"), 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			var node *testNode
			node = serve(t, func(w http.ResponseWriter, r *http.Request) {
				if body, _ := io.ReadAll(r.Body); int64(len(body)) != r.ContentLength || node.asked.Load() == 2 {
					hangingUp(w, r)
				} else {
					respondOK(w, r)
				}
			})
			c := client(t, node.url)
			call := Call[api.ServiceList]{test.call}
			_, _ = Do(t.Context(), c, call)
			_, err := Do(t.Context(), c, call)
			isUnknown := test.requests == 2
			if node.asked.Load() != test.requests || (err != nil) != isUnknown || fault.IsUnknown(err) != isUnknown {
				t.Errorf("%s: %v after %d requests, want %d", name, err, node.asked.Load(), test.requests)
			}
		})
	}
}

func TestCallsWorkDuringAndAfterClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startTLSNodes(t, tlsNode{handshakeDelay: 100 * time.Millisecond})
		time.AfterFunc(50*time.Millisecond, nodes.Close)
		if err := errors.Join(nodes.write(t, time.Second), nodes.write(t, time.Second)); err != nil {
			t.Error(err)
		}
		synctest.Wait()
		for _, conn := range nodes.conns {
			if conn.SetDeadline(time.Time{}) == nil {
				t.Error("a connection is still open")
			}
		}
	})
}
