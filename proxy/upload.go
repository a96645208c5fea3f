package proxy

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/net/http/httpguts"
)

// This file sends a streamed request body over HTTP/1. The instance may respond before its end. The
// caller then gets that early response, and the instance gets the rest as long as it reads.

// continueTimeout is how long a request with "Expect: 100-continue" waits for status 100.
const continueTimeout = time.Second

var errUploadRefused = errors.New("instance responded without accepting the request body")

// upload is the goroutine that writes a request with a streamed body.
type upload struct {
	running   context.Context // ends when the instance gets no more of the body
	end       context.CancelFunc
	wanted    chan bool   // whether the instance wants the body, once it has said so
	responded atomic.Bool // whether the final response has begun
}

func (e *exchange) startUpload(r *http.Request) {
	u := &upload{wanted: make(chan bool, 1)}
	u.running, u.end = context.WithCancel(e.call.proxy.lifetime)
	e.upload = u
	e.call.upload = u
	if httpguts.HeaderValuesContainsToken(r.Header["Expect"], "100-continue") {
		r = r.WithContext(r.Context())
		r.Body = &expectedBody{ReadCloser: r.Body, isWanted: sync.OnceValue(u.awaitContinue)}
	}
	go func() {
		defer u.end()
		if err := e.writeRequest(r); err != nil {
			e.uploadFailed()
		}
	}()
}

// uploadFailed closes the connection if the instance would wait for the rest of the request.
func (e *exchange) uploadFailed() {
	c := e.conn
	callerFailed := e.call.streamed.failure() != nil
	mayHaveResponse := c.output.failed || e.upload.responded.Load()
	switch {
	case callerFailed && e.call.caller.broken.Load():
		c.socket.reset()
	case callerFailed, !mayHaveResponse:
		_ = c.socket.Close()
	}
}

// gotStatus is called for each response, also an interim one.
func (u *upload) gotStatus(status int) {
	isFinal := status >= http.StatusOK
	if isFinal {
		u.responded.Store(true)
	}
	if isFinal || status == http.StatusContinue {
		select {
		case u.wanted <- status < http.StatusMultipleChoices:
		default: // Only the first counts.
		}
	}
}

// awaitContinue reports whether the body is to be sent. Some servers never send status 100.
func (u *upload) awaitContinue() bool {
	select {
	case wanted := <-u.wanted:
		return wanted
	case <-time.After(continueTimeout):
		return true
	case <-u.running.Done():
		return false
	}
}

// expectedBody is the body of a request with "Expect: 100-continue".
type expectedBody struct {
	io.ReadCloser
	isWanted func() bool // blocks until that is known
}

func (b *expectedBody) Read(p []byte) (int, error) {
	if !b.isWanted() {
		return 0, errUploadRefused
	}
	return b.ReadCloser.Read(p)
}

// closeWhenOver closes the socket of an upload that has outlasted its response, when the upload has
// ended or stalls.
func (u *upload) closeWhenOver(s *socket) {
	awaitStall(u.running, s.progress)
	_ = s.Close()
	u.end()
}

// isUploading reports whether the caller has more of a request body to send over HTTP/1.
func (c *call) isUploading() bool {
	switch {
	case c.in.ProtoMajor != 1, c.in.ContentLength == 0, c.bodyKept:
		return false
	case c.streamed == nil: // The call has failed before it read the body.
		return true
	default:
		return !c.streamed.ended.Load()
	}
}
