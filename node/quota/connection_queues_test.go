package quota

import (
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
			for range cap(c.address.slots) { // Other connections have all slots.
				c.address.slots <- struct{}{}
			}
			var done atomic.Bool
			go func() { f(); done.Store(true) }()
			synctest.Wait()
			waiting := !done.Load()
			for range cap(c.address.slots) {
				<-c.address.slots
			}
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
		if waits(write(smallWrite)) || !waits(write(smallWrite+1)) {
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

func TestHandshakeIsComputedInItsSlot(t *testing.T) {
	cs := NewConnections(100, newMemory(), slog.New(slog.DiscardHandler))
	for range fewConnections {
		connect(cs, "127.0.0.1")
	}
	for name, next := range map[string]func(c *Conn){
		"Read":    func(c *Conn) { _, _ = c.Read(nil) },
		"Write":   func(c *Conn) { _, _ = c.Write(nil) },
		"SetIdle": func(c *Conn) { c.SetIdle(false); _, _ = c.Read(make([]byte, 100)) }, // A request may wait for long.
		"Close":   func(c *Conn) { _ = c.Close() },
	} {
		c, _ := connect(cs, "127.0.0.1")
		if _, _ = c.Read(make([]byte, 100)); len(c.address.slots) != 1 || len(cs.starts.slots) != 1 {
			t.Fatal("a new connection has not kept its slot after Read")
		}
		if next(c); len(c.address.slots)+len(cs.starts.slots) != 0 {
			t.Fatalf("the connection still has a slot after %s", name)
		}
	}
}

// manyAddresses returns a node with one connection from each of many addresses.
func manyAddresses() *Connections {
	cs := NewConnections(1000, newMemory(), slog.New(slog.DiscardHandler))
	for n := range someConnections {
		connect(cs, fmt.Sprint("127.0.1.", n))
	}
	return cs
}

// startRead reads in the background, and waits until that has ended or is blocked.
func startRead(c *Conn) <-chan error {
	result := make(chan error, 1)
	go func() {
		_, err := c.Read(make([]byte, 100))
		result <- err
	}()
	synctest.Wait()
	return result
}

func TestNewConnectionsDoNotDelayOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cs := manyAddresses()
		connected, _ := connect(cs, "127.0.0.1")
		connected.SetIdle(true)
		halfway, _ := connect(cs, "127.0.0.2")
		_, _ = halfway.Write(nil)
		var computing *Conn
		for n := range cap(cs.starts.slots) {
			computing, _ = connect(cs, fmt.Sprint("127.0.2.", n))
			<-startRead(computing)
		}
		next, _ := connect(cs, "127.0.0.3")
		last, lastFake := connect(cs, "127.0.0.4")
		nextRead, lastRead := startRead(next), startRead(last)
		if len(nextRead) > 0 || len(startRead(connected)) == 0 || len(startRead(halfway)) == 0 {
			t.Fatal("want that only a new handshake waits for the others")
		}

		start := time.Now()
		_, _ = computing.Write(nil)
		if err := <-nextRead; err != nil {
			t.Errorf("the next handshake got %v, want the free slot", err)
		}
		if err := <-lastRead; err == nil || !lastFake.closed || time.Since(start) != maxStartWait || cs.LateStarts() != 1 {
			t.Errorf("the last one got %v after %s, with %d refusals; want a close after %s", err, time.Since(start), cs.LateStarts(), maxStartWait)
		}
	})
}

func TestConnectionsOfManyAddressesAreQueued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cs := manyAddresses()
		c, _ := connect(cs, "127.0.0.1")
		c.SetIdle(true)
		for range cap(cs.node.slots) {
			cs.node.acquire(t.Context())
		}
		read := startRead(c)
		if len(read) > 0 {
			t.Error("a request does not wait for a slot of the node")
		}
		cs.node.release()
		<-read
	})
}
