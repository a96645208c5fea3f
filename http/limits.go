package http

import "time"

// These limits are the same for every node, so they are not settings.
const (
	maxBody      = 64 << 10 // bytes of a body
	maxBatchBody = 1 << 20  // bytes of a body with many operations
	maxHeader    = 16 << 10 // bytes of all headers; net/http adds 4 KiB

	headerTimeout  = 5 * time.Second  // to receive the headers
	requestTimeout = 15 * time.Second // to receive headers and body
	idleTimeout    = 60 * time.Second // between two requests of a connection

	// responseTimeout is how long a client may take to receive a response. It counts from the start of the response,
	// because a read may wait for minutes before that.
	responseTimeout = 15 * time.Second
)
