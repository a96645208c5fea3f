package quota

import (
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestConnectionsOfABusyAddressAreQueued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cs := NewConnections(1000, newMemory(), slog.New(slog.DiscardHandler))
		c, _ := connect(cs, "127.0.0.1")
		waits := func(f func()) bool {
			freeSlots := takeSlots(c.address.queue)
			var done atomic.Bool
			go func() { f(); done.Store(true) }()
			synctest.Wait()
			waiting := !done.Load()
			freeSlots()
			synctest.Wait()
			return waiting
		}
		read := func() { _, _ = c.Read(make([]byte, 100)) }
		if waits(func() { read(); c.SetIdle(false) }) {
			t.Error("the only connection of an address waits for a slot")
		}
		if !waits(func() { c.SetIdle(true); c.SetIdle(false) }) {
			t.Error("a pipelined request does not wait for a slot")
		}
		for range fewConnections {
			connect(cs, "127.0.0.1")
		}
		write := func(bytes int) func() { return func() { c.BeforeWrite(bytes) } }
		if waits(write(SmallWrite)) || !waits(write(SmallWrite+1)) {
			t.Error("want that only a large write waits for a slot")
		}
		if waits(read) {
			t.Error("a later request waits for a slot, although the address has few connections")
		}
		for range someConnections {
			connect(cs, "127.0.0.1")
		}
		if !waits(read) {
			t.Error("one of many connections does not wait for a slot")
		}
		if _ = c.Close(); waits(read) {
			t.Error("a closed connection waits for a slot")
		}
	})
}

// A client that stops in the middle of its handshake must not keep a slot.
func TestHandshakeHasItsSlotOnlyWhileItIsComputed(t *testing.T) {
	cs := NewConnections(100, newMemory(), slog.New(slog.DiscardHandler))
	for name, next := range map[string]func(c *Conn){
		"Read":  func(c *Conn) { _, _ = c.Read(nil) },
		"Write": func(c *Conn) { _, _ = c.Write(nil) },
		"Close": func(c *Conn) { _ = c.Close() },
	} {
		c, _ := connect(cs, "127.0.0.1")
		if err := c.BeforeHandshake(); err != nil || len(cs.handshakes.slots) != 1 {
			t.Fatalf("a handshake has no slot: %v", err)
		}
		if next(c); len(cs.handshakes.slots) != 0 {
			t.Fatalf("the connection still has a slot after %s", name)
		}
	}
}

// manyAddresses returns a node with one connection from each of many addresses.
func manyAddresses() *Connections {
	cs := NewConnections(1000, newMemory(), slog.New(slog.DiscardHandler))
	for n := range 2 * someConnections {
		connect(cs, fmt.Sprint("127.0.1.", n))
	}
	return cs
}

// start calls f in the background, and waits until it has returned or is blocked.
func start(f func() error) <-chan error {
	result := make(chan error, 1)
	go func() { result <- f() }()
	synctest.Wait()
	return result
}

func startRead(c *Conn) <-chan error {
	return start(func() error {
		_, err := c.Read(make([]byte, 100))
		return err
	})
}

func TestHandshakesDelayOnlyOtherHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cs, began := manyAddresses(), time.Now()
		takeSlots(cs.handshakes)
		first, _ := connect(cs, "127.0.0.1")
		second, _ := connect(cs, "127.0.0.1")
		other, _ := connect(cs, "127.0.0.2")
		firstResult, secondResult, otherResult := start(first.BeforeHandshake), start(second.BeforeHandshake),
			start(other.BeforeHandshake)
		if connected, _ := connect(cs, "127.0.0.1"); len(firstResult) > 0 || len(startRead(connected)) == 0 {
			t.Fatal("want that handshakes wait, and a request does not")
		}
		if closed, _ := connect(cs, "127.0.0.3"); closed.Close() != nil || closed.BeforeHandshake() == nil ||
			cs.LateHandshakes() > 0 {
			t.Error("want that the handshake of a closed connection fails, and does not count as late")
		}
		cs.handshakes.release()
		if err := errors.Join(<-firstResult, first.Close(), <-otherResult); err != nil {
			t.Errorf("got %v, want that the addresses alternate", err)
		}
		if err := <-secondResult; err == nil || time.Since(began) != maxHandshakeWait || cs.LateHandshakes() != 1 {
			t.Errorf("got %v after %s, with %d refusals; want one after %s", err, time.Since(began),
				cs.LateHandshakes(), maxHandshakeWait)
		}
	})
}

// A handshake that is computed after its client has given up only delays the next ones.
func TestWaitOfAClientHelloCountsForItsHandshake(t *testing.T) {
	for name, test := range map[string]struct {
		perRead         time.Duration
		slotsAreTaken   bool
		wantLate        uint64
		wantFurtherWait time.Duration
	}{
		"in time":          {perRead: maxHandshakeWait / 4},
		"late":             {perRead: maxHandshakeWait / 2, wantLate: 1},
		"late in the next": {maxHandshakeWait / 4, true, 1, maxHandshakeWait / 2},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cs := manyAddresses()
				c, _ := connect(cs, "127.0.0.1")
				time.Sleep(2 * maxHandshakeWait) // A slow network is no sign of overload.
				for range 2 {
					freeSlots := takeSlots(cs.node)
					read := startRead(c)
					time.Sleep(test.perRead)
					freeSlots()
					if err := <-read; err != nil {
						t.Fatal(err)
					}
				}
				if test.slotsAreTaken {
					takeSlots(cs.handshakes)
				}
				began := time.Now()
				err := c.BeforeHandshake()
				if late := cs.LateHandshakes(); late != test.wantLate || (err != nil) != (late > 0) {
					t.Errorf("got %v, with %d refusals; want %d", err, late, test.wantLate)
				}
				if waited := time.Since(began); waited != test.wantFurtherWait {
					t.Errorf("the handshake has waited another %s, want %s", waited, test.wantFurtherWait)
				}
			})
		})
	}
}

// takeSlots fills an empty queue, as other connections would.
func takeSlots(q *queue) (free func()) {
	for range cap(q.slots) {
		q.slots <- struct{}{}
	}
	return func() {
		for range cap(q.slots) {
			q.release()
		}
	}
}

func TestConnectionsOfManyAddressesAreQueued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cs := manyAddresses()
		c, _ := connect(cs, "127.0.0.1")
		c.SetIdle(true)
		for range cap(c.address.slots) { // as many as one address can have
			cs.node.acquire(t.Context())
		}
		if other, _ := connect(cs, "127.0.0.4"); len(startRead(other)) == 0 {
			t.Fatal("one address can fill the queue of the node")
		}
		for len(cs.node.slots) < cap(cs.node.slots) {
			cs.node.acquire(t.Context())
		}
		read := startRead(c)
		if len(read) > 0 {
			t.Error("a request does not wait for a slot of the node")
		}
		pipelined, _ := connect(cs, "127.0.0.3")
		if len(start(func() error { pipelined.SetIdle(false); return nil })) > 0 {
			t.Error("a pipelined request does not wait for a slot of the node")
		}
		began := time.Now()
		if next, _ := connect(cs, "127.0.0.2"); next.BeforeHandshake() != nil ||
			time.Since(began) != maxHandshakeDelay {
			t.Errorf("a handshake has waited %s for the requests, want %s", time.Since(began), maxHandshakeDelay)
		}
		cs.node.release()
		if err := <-read; err != nil {
			t.Error(err)
		}
	})
}

func TestOneBusyAddressMakesNoOtherWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cs := NewConnections(1000, newMemory(), slog.New(slog.DiscardHandler))
		other, _ := connect(cs, "127.0.0.1")
		defer cs.node.release() // This ends the last read.
		takeSlots(cs.node)
		for n, busy := range []string{"127.0.0.2", "127.0.0.3"} {
			for range someConnections {
				connect(cs, busy)
			}
			if waits := len(startRead(other)) == 0; waits != (n > 0) {
				t.Errorf("beside %d busy addresses, waits is %t, want that a request waits only beside two", n+1, waits)
			}
		}
	})
}
