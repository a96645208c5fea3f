package apiclient

import (
	"net/http"
	"net/http/httptrace"
	"sync/atomic"
)

// customTransport sends requests with [Options.Transport].
type customTransport struct{ transport http.RoundTripper }

// RoundTrip returns a [*notSentError] if the request has had no connection.
func (t customTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	var connected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }}
	response, err := t.transport.RoundTrip(r.WithContext(httptrace.WithClientTrace(r.Context(), trace)))
	if err != nil && !connected.Load() {
		return nil, &notSentError{err}
	}
	return response, err
}

// CloseIdleConnections is called by [http.Client.CloseIdleConnections].
func (t customTransport) CloseIdleConnections() {
	(&http.Client{Transport: t.transport}).CloseIdleConnections()
}
