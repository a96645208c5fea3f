package peer

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// FuzzConnection sends bytes to a port: the preamble of a Raft connection, or calls in HTTP/2. The port must respond to
// other calls afterwards. The bytes are also decoded as the error in a response.
func FuzzConnection(f *testing.F) {
	f.Add(preamble("c", "v", Process{RaftID: "w", ID: "1", Addr: "there:1"}))
	f.Add([]byte(`{"text": "no", "code": "invalid_request", "position": 1, "index": 2, "unknown": true}`))
	frame := func(kind, flags, stream byte, payload string) string {
		return string([]byte{0, 0, byte(len(payload)), kind, flags, 0, 0, 0, stream}) + payload
	}
	text := func(s string) string { return string([]byte{byte(len(s))}) + s }
	// POST, http, the path and the host, in HPACK
	headers := "\x83\x86\x04" + text(pathPrefix+"echo") + "\x01" + text("here:1")
	f.Add([]byte("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, "") + frame(1, 4, 1, headers) +
		frame(0, 1, 1, "request")))

	f.Fuzz(func(t *testing.T, b []byte) {
		EncodeError(decodeError(b))
		synctest.Test(t, func(t *testing.T) {
			echo := func(_ context.Context, request []byte) ([]byte, error) { return request, nil }
			pair := newPeerPair(t, "c", "c", map[string]Handler{"echo": echo})
			defer pair.end(t)
			conn := dial(t, pair.callee.config.Network, here.HostPort)
			_ = conn.SetDeadline(time.Now().Add(time.Second))
			go func() { _, _ = conn.Write(b) }()
			_, _ = io.Copy(io.Discard, conn)
			_ = conn.Close()
			if response, err := pair.call(t, "echo", []byte("a")); err != nil || string(response) != "a" {
				t.Errorf("the next call returns %q, %v; want its request", response, err)
			}
		})
	})
}
