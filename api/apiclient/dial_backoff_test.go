package apiclient

import (
	"context"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
)

// tlsNodes are nodes whose handshakes and responses take a time, and a client of the SDK's kind.
type tlsNodes struct {
	*Client
	dials         atomic.Int32
	refuse        atomic.Bool
	responseDelay atomic.Int64
}

func startTLSNodes(t *testing.T, handshakeDelays ...time.Duration) *tlsNodes {
	nodes, options := &tlsNodes{}, Options{TLS: &tls.Config{InsecureSkipVerify: true}}
	for _, delay := range handshakeDelays {
		server := &httptest.Server{
			Listener: network.Listen(), Config: &http.Server{ErrorLog: log.New(io.Discard, "", 0)},
		}
		server.Config.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			concurrent.Sleep(r.Context(), time.Duration(nodes.responseDelay.Load()))
			respondOK(w, r)
		})
		server.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			concurrent.Sleep(t.Context(), delay)
			return nil, t.Context().Err()
		}}
		server.StartTLS()
		t.Cleanup(server.Close)
		options.Addresses = append(options.Addresses, server.URL)
	}
	nodes.Client = clientWith(t, options)
	nodes.dialer.connect = func(ctx context.Context, protocol, address string) (net.Conn, error) {
		if nodes.dials.Add(1); nodes.refuse.Load() {
			return nil, syscall.ECONNREFUSED
		}
		return network.DialContext(ctx, protocol, address)
	}
	return nodes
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
	_, err := Do(ctx, n.Client, Call[struct{}]{write(http.MethodPut, "/", nil)})
	return err
}

func TestFirstWriteLimitsItsHandshakesInASlowCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// A node refuses a handshake that has waited for 2 s, so a much longer one looks like a frozen node.
		for handshake, want := range map[time.Duration]int32{2500 * time.Millisecond: 1, 6 * time.Second: 2} {
			nodes := startTLSNodes(t, handshake, handshake, handshake)
			nodes.responseDelay.Store(int64(3 * time.Second))
			err := nodes.write(t, time.Minute)
			time.Sleep(time.Minute)
			if err != nil || nodes.dials.Load() != want {
				t.Errorf("handshakes of %s: got %v after %d dials, want success after %d",
					handshake, err, nodes.dials.Load(), want)
			}
		}
	})
}

func TestFirstWriteGetsPastOneFrozenNodeQuickly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		err := startTLSNodes(t, time.Hour, 0, 0).write(t, time.Minute)
		if took := time.Since(start); err != nil || took >= 3*time.Second {
			t.Errorf("got %v after %s, want success within 3 s", err, took)
		}
	})
}

// The client has no idle connection, and the handshake with the node of its watch hangs.
func TestProbeOfAWatchDoesNotWaitForAHungDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startTLSNodes(t, time.Hour, 0, 0)
		nodes.dialer.hasConnected = true
		nodes.endpoints.setWatched(nodes.endpoints.configured[0])
		start := time.Now()
		probe, err := ProbeWatch(t.Context(), nodes.Client, "payments")
		if took := time.Since(start); err != nil || !probe.NodeFailed || took > localHedgeDelay {
			t.Errorf("got %+v, %v after %s, want a failed node after the hedge delay", probe, err, took)
		}
	})
}

func TestFirstWriteGetsPastFrozenNodesInTime(t *testing.T) {
	for _, timeout := range []time.Duration{time.Second, 10 * time.Second, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			if err := startTLSNodes(t, time.Hour, time.Hour, 0).write(t, timeout); err != nil {
				t.Errorf("with a timeout of %s: %v", timeout, err)
			}
		})
	}
}

func TestLateHandshakeOfOneNodePausesNoDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startTLSNodes(t, 6*time.Second, 0)
		nodes.read(t, 1, time.Minute) // The second node responds quickly.
		time.Sleep(7 * time.Second)

		const responseDelay = 600 * time.Millisecond
		nodes.responseDelay.Store(int64(responseDelay))
		start := time.Now()
		if failed := nodes.read(t, 4, time.Minute); failed > 0 || time.Since(start) > responseDelay {
			t.Errorf("%d calls failed after %s, want a connection for each at once", failed, time.Since(start))
		}
	})
}

// net/http alone dials for each call (golang/go#13957).
func TestCallsShareSlowHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startTLSNodes(t, 3*time.Second, 3*time.Second, 3*time.Second)
		nodes.responseDelay.Store(int64(100 * time.Millisecond))
		if failed := nodes.read(t, 20, time.Minute); failed > 0 || nodes.dials.Load() != 2 {
			t.Errorf("%d of 20 calls failed, with %d dials; want none, and the dials of a try and a hedged try", failed,
				nodes.dials.Load())
		}
	})
}

// See golang/go#59017.
func TestHandshakeOutlastsShortDeadlines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startTLSNodes(t, 2*time.Second, 2*time.Second)
		for start := time.Now(); nodes.read(t, 1, 300*time.Millisecond) > 0; {
			if nodes.dials.Load() > 2 || time.Since(start) > 3*time.Second {
				t.Fatalf("no success after %s and %d dials", time.Since(start), nodes.dials.Load())
			}
		}
	})
}

func TestUnresponsiveNodeDoesNotHoldUpOtherDials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startTLSNodes(t, time.Hour, 0, 0)
		nodes.responseDelay.Store(int64(100 * time.Millisecond))
		for calls := range 60 {
			start := time.Now()
			if failed := nodes.read(t, calls%12, time.Minute); failed > 0 ||
				time.Since(start) > localHedgeDelay+100*time.Millisecond {
				t.Fatalf("%d calls failed after %s, want success after the hedge delay", failed, time.Since(start))
			}
			time.Sleep(time.Second)
		}
	})
}

func TestCallsShareTheBackoffOfANode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startTLSNodes(t, 0)
		nodes.refuse.Store(true)
		for range 100 {
			nodes.read(t, 10, time.Second)
			time.Sleep(100 * time.Millisecond)
		}
		if dials := nodes.dials.Load(); dials > 26 {
			t.Errorf("1,000 calls in 10 s made %d dials, want about 15", dials)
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
		nodes := startTLSNodes(t, 0, 0)
		nodes.responseDelay.Store(int64(400 * time.Millisecond))
		for range 5 {
			nodes.latencies = latencies{} // so that each call is hedged
			nodes.read(t, 1, time.Minute)
			time.Sleep(time.Second)
		}
		if dials := nodes.dials.Load(); dials != 2 {
			t.Errorf("%d dials, want one for each node", dials)
		}
	})
}

func TestOneSlowHandshakeDoesNotHoldUpOtherDials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := startTLSNodes(t, 3*time.Second, 0)
		nodes.read(t, 1, time.Second)
		time.Sleep(3 * time.Second)
		nodes.responseDelay.Store(int64(600 * time.Millisecond))
		if failed := nodes.read(t, 4, time.Second); failed > 0 {
			t.Errorf("%d calls have got no connection in time", failed)
		}
	})
}
