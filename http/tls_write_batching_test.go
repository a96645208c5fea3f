package http

import (
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	nethttp "net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/memnet"
)

// writeCounter is a listener that counts the writes to its connections.
type writeCounter struct {
	net.Listener
	writes atomic.Int64
}

func (l *writeCounter) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return countedConn{conn, l}, err
}

type countedConn struct {
	net.Conn
	counter *writeCounter
}

func (c countedConn) Write(b []byte) (int, error) {
	c.counter.writes.Add(1)
	return c.Conn.Write(b)
}

// testTLS runs a test in virtual time, with a server for HTTPS and its client.
func testTLS(t *testing.T, test func(t *testing.T, f *fixture, listener *writeCounter, client *nethttp.Client)) {
	synctest.Test(t, func(t *testing.T) {
		dir, err := auth.OpenNodeDir(testutil.NewPKI(t)+"/n1", slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		f, pipes := newFixture(t), new(memnet.Network)
		listener := &writeCounter{Listener: pipes.Listen()}
		go f.server.ServeTLS(listener, dir.APIConfig()) //nolint:errcheck // ends with the shutdown
		defer f.server.Shutdown(t.Context())
		client := &nethttp.Client{Transport: &nethttp.Transport{
			DialContext: pipes.DialContext, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		}}
		defer client.CloseIdleConnections()
		test(t, f, listener, client)
	})
}

func TestTLSRecordsOfAResponseAreSentTogether(t *testing.T) {
	testTLS(t, func(t *testing.T, f *fixture, listener *writeCounter, client *nethttp.Client) {
		registered := 0
		for step, instances := range []int{1, 2, 20, 200, 1000} {
			for ; registered < instances; registered++ {
				f.register("payments", fmt.Sprint(registered))
			}
			listener.writes.Store(0)
			response, err := client.Get("https://" + listener.Addr().String() + "/v1/services/payments")
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(response.Body)
			_ = response.Body.Close()
			if err != nil || string(body) != f.get("/v1/services/payments").Body.String() {
				t.Fatalf("the response with %d instances differs from that without TLS: %v", instances, err)
			}
			// The first step has the handshake.
			if got, limit := int(listener.writes.Load()), 1+len(body)/(48<<10); step > 0 && got > limit {
				t.Errorf("%d bytes took %d writes, want at most %d", len(body), got, limit)
			}
		}
	})
}

func TestUnreadBatchCountsAsSlowClient(t *testing.T) {
	testTLS(t, func(t *testing.T, f *fixture, listener *writeCounter, client *nethttp.Client) {
		f.registerLarge("large", 30) // fits into one batch
		response, err := client.Get("https://" + listener.Addr().String() + "/v1/services/large")
		if err != nil {
			t.Fatal(err)
		}
		defer response.Body.Close()
		time.Sleep(responseTimeout + time.Second)
		f.wantRefusals("slow_client", 1)
	})
}

func TestClientsThatDoNotReadReserveFewBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		batches := semaphore.NewWeighted(1)
		isBatched := func() (batched bool) {
			conn, client := net.Pipe()
			t.Cleanup(func() { _ = client.Close() })
			c := &batchingConn{Conn: conn, batches: batches}
			go c.batch(func() error { //nolint:errcheck // ends when the client is closed
				batched = c.pending != nil
				_, err := c.Write([]byte("unread"))
				return err
			})
			synctest.Wait()
			return batched
		}
		if first, second := isBatched(), isBatched(); !first || second {
			t.Errorf("batched: %t and %t; want only the first response", first, second)
		}
	})
}
