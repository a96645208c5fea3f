package proxy

import (
	"bufio"
	"context"
	"net"
	"net/http"
	"runtime"

	"github.com/musterhq/muster/internal/client/mesh/pool"
	"github.com/musterhq/muster/proxy/batchconn"
)

// Left alone, net/http makes about a dozen system calls for a unary gRPC call. This file lets the
// streams of a connection share them. Nothing here waits for a timer, so a lone call is not delayed.
// `make bench-proxy` shows the effect.

// serverWriteBuffer is the size of the buffer in which the HTTP/2 server collects frames, in bytes.
const serverWriteBuffer = 4 << 10

// useHTTP2 records that the connection carries HTTP/2, and buffers its reads: the server reads the
// header and the payload of each frame by themselves. Any goroutine may call it.
func (c *callerConn) useHTTP2() {
	if c.http2Reader.Load() == nil {
		c.http2Reader.CompareAndSwap(nil, bufio.NewReader(c.socket))
	}
}

// gatherFramesAfter lets other goroutines run after a small write of HTTP/2. Until the write returns,
// the server queues the frames of all streams, and then sends them together. So the proxy needs no
// queue of its own, whose data a close could lose.
func (c *callerConn) gatherFramesAfter(written int) {
	if written < serverWriteBuffer && c.http2Reader.Load() != nil {
		runtime.Gosched()
	}
}

// http2ConnsWith returns a function that speaks HTTP/2 on a new connection to an instance. Unlike the
// server, the client has no queue for frames.
func http2ConnsWith(settings *http.Transport) newConnFunc {
	return func(ctx context.Context, socket net.Conn) (pool.Conn, error) {
		batched := batchconn.New(socket)
		dial := func(context.Context) (net.Conn, error) { return batched, nil }
		conn, err := pool.DialClientConn(ctx, settings, pool.Target{}, pool.Socket{Dial: dial})
		if err != nil {
			return nil, err
		}
		// If the preface is not sent, the dial has failed, and any request may go elsewhere.
		if err := batched.Flush(); err != nil {
			_ = conn.Close()
			return nil, err
		}
		return conn, nil
	}
}

// growStack grows the stack of a new goroutine to the size that a call needs. Each stream gets a new
// goroutine, and growing its stack in the middle of the call would cost 5% of the CPU time, because
// the runtime adjusts every frame. Pass 0; the index only keeps the compiler from dropping the array.
//
//go:noinline
func growStack(index int) byte {
	var frame [4 << 10]byte
	frame[index] = 1
	return frame[index/2]
}
