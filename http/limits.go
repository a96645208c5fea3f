package http

import (
	nethttp "net/http"
	"time"

	"github.com/musterhq/muster/internal/api"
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
)

// headerTooLarge reports whether a request exceeds maxHeader. The limit of net/http is the same for all paths, so it is that of a
// watch.
func headerTooLarge(r *nethttp.Request) bool {
	size := len(r.Host)
	if r.URL.Path != api.PathWatch {
		size += len(r.RequestURI)
	}
	for name, values := range r.Header {
		for _, value := range values {
			size += len(name) + len(value)
		}
	}
	return size > maxHeader
}
