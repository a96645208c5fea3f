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

	// maxWatchQuery is what the URL of a watch may add to maxHeader.
	// It is enough for 1,000 names of 128 escaped bytes.
	maxWatchQuery = 384 << 10

	headerTimeout  = 10 * time.Second // for a TLS handshake, and to receive the headers
	requestTimeout = 15 * time.Second // to receive headers and body
	idleTimeout    = 60 * time.Second // between two requests of a connection

	// responseTimeout is how long a client may take to receive a response. It counts from the start
	// of the response, because a read may wait for minutes before that.
	responseTimeout = 15 * time.Second

	// pieceSize is the unit in which snapshots and watches are sent. They have no time limit as a
	// whole, but each piece has one. So the client of a snapshot must transfer about 17 KiB/s.
	pieceSize = 256 << 10

	// eventTimeout is how long the client of a watch may take to receive a piece. It is longer than
	// responseTimeout, so that a watch survives a short pause of its client.
	eventTimeout = 30 * time.Second

	// smallBody is the size of the largest body that is decoded without waiting in the queue for
	// the CPUs.
	smallBody = 4 << 10
)

// headerTooLarge reports whether a request exceeds maxHeader.
// Package net/http can't check this: it has one limit for all paths, which must allow the long URL
// of a watch.
func headerTooLarge(r *nethttp.Request) bool {
	size := headerSize(r, 0)
	if r.URL.Path == api.PathWatch {
		size -= len(r.RequestURI)
	}
	return size > maxHeader
}

// headerSize returns the bytes of the URL and the headers, plus perHeader bytes for each value of a
// header.
func headerSize(r *nethttp.Request, perHeader int) int {
	size := len(r.Host) + len(r.RequestURI)
	for name, values := range r.Header {
		for _, value := range values {
			size += len(name) + len(value) + perHeader
		}
	}
	return size
}

// admit counts a request in the limits of its client.
// It returns an error if the node refuses the request.
func (h *handler) admit(w *response, r *nethttp.Request, rt route) (err error) {
	const mapEntrySize = 16 // the memory that a header needs in addition to its text
	bodySize := r.ContentLength
	if rt.name == "restore_snapshot" {
		bodySize = 0 // The snapshot is written to the disk, and not kept in memory.
	} else if bodySize < 0 {
		bodySize = rt.maxBody
	}
	size := headerSize(r, mapEntrySize) + int(bodySize)

	w.caller, err = h.node.Admit(w.caller, size, isHeartbeat(rt.name))
	if err != nil {
		// Read the body. Otherwise a client that is still sending gets a TCP reset instead of the
		// refusal.
		_, _ = io.Copy(io.Discard, r.Body)
	} else if w.conn.counted != nil {
		w.conn.counted.Admitted()
		if mayWaitForOthers(r) {
			w.caller.Pause = w.conn.counted.Pause()
		}
	}
	return err
}

// mayWaitForOthers reports whether the node may delay a request to batch it with other heartbeats.
//
// Muster's own clients, which name their cluster, take a late response as a sign of overload, and
// align their heartbeats themselves. The pauses of a load balancer's connection say nothing about
// the client.
func mayWaitForOthers(r *nethttp.Request) bool {
	return r.Header[api.HeaderCluster] == nil && r.Header["X-Forwarded-For"] == nil
}

// isHeartbeat reports whether the requests of a route count in the separate limits for heartbeats.
func isHeartbeat(route string) bool {
	switch route {
	case "heartbeat", "heartbeats", consul.RouteReport:
		return true
	default:
		return false
	}
}
