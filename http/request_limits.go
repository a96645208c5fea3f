package http

import (
	"io"
	nethttp "net/http"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/http/consul"
)

// These limits are the same for every node, so they are not settings.
const (
	maxBody      = 64 << 10 // bytes of a body
	maxBatchBody = 1 << 20  // bytes of a body with many operations
	maxHeader    = 16 << 10 // bytes of the URL and all headers

	// maxWatchQuery is what the URL of a watch may add to maxHeader. It is enough for 1,000 names of 128 escaped bytes.
	maxWatchQuery = 384 << 10

	headerTimeout  = 5 * time.Second  // to receive the headers
	requestTimeout = 15 * time.Second // to receive headers and body
	idleTimeout    = 60 * time.Second // between two requests of a connection

	// responseTimeout is how long a client may take to receive a response. It counts from the start of the response,
	// because a read may wait for minutes before that.
	responseTimeout = 15 * time.Second

	// Snapshots and watches have no time limit as a whole, but each piece has one. So a snapshot needs about 17 KiB/s.
	pieceSize = 256 << 10

	// eventTimeout is how long the client of a watch may take to receive a piece. It may be paused for a moment.
	eventTimeout = 30 * time.Second

	// smallBody is the size of a body that is decoded without waiting in a queue.
	smallBody = 4 << 10
)

// headerTooLarge reports whether a request exceeds maxHeader.
// The limit of net/http is the same for all paths, so it is that of a watch.
func headerTooLarge(r *nethttp.Request) bool {
	size := headerSize(r, 0)
	if r.URL.Path == api.PathWatch {
		size -= len(r.RequestURI)
	}
	return size > maxHeader
}

// headerSize returns the bytes of the URL and the headers, with some more for each header.
func headerSize(r *nethttp.Request, perHeader int) int {
	size := len(r.Host) + len(r.RequestURI)
	for name, values := range r.Header {
		for _, value := range values {
			size += len(name) + len(value) + perHeader
		}
	}
	return size
}

// admit has the node count a request in the limits of its client.
func (h *handler) admit(w *response, r *nethttp.Request, rt route) (err error) {
	const mapEntry = 16
	body := r.ContentLength
	if rt.name == "restore_snapshot" {
		body = 0 // It goes to the disk.
	} else if body < 0 {
		body = rt.maxBody
	}
	heartbeats := rt.name == "heartbeat" || rt.name == "heartbeats" || rt.name == consul.RouteReport
	w.caller, err = h.node.Admit(w.caller, headerSize(r, mapEntry)+int(body), heartbeats)
	if err != nil {
		_, _ = io.Copy(io.Discard, r.Body) // Otherwise a client that is still sending gets a reset instead of the refusal.
	} else if w.conn.counted != nil {
		w.conn.counted.Admitted()
	}
	return err
}
