package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
)

// httpConnection is the part of a connection that all systems with an HTTP API share.
type httpConnection struct {
	url       string
	transport *http.Transport
	header    http.Header // is sent with each request
	response  bytes.Buffer
}

func newHTTPConnection(host string) *httpConnection {
	return &httpConnection{
		url: "http://" + host + clientPort, transport: &http.Transport{DisableCompression: true}, header: http.Header{},
	}
}

func (c *httpConnection) close() { c.transport.CloseIdleConnections() }

// open returns an error unless the status is 2xx.
func (c *httpConnection) open(ctx context.Context, method, path, body string) (*http.Response, error) {
	request, err := http.NewRequestWithContext(ctx, method, c.url+path, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	request.Header = c.header.Clone()
	response, err := c.transport.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode/100 != 2 {
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return nil, fmt.Errorf("%s %s: %s: %.300s", method, path, response.Status, bytes.TrimSpace(text))
	}
	return response, nil
}

// call returns the body of the response, which is valid until the next call.
func (c *httpConnection) call(ctx context.Context, method, path, body string) ([]byte, http.Header, error) {
	response, err := c.open(ctx, method, path, body)
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	c.response.Reset()
	_, err = c.response.ReadFrom(response.Body)
	return c.response.Bytes(), response.Header, err
}

// expect returns an error unless the response contains want.
func (c *httpConnection) expect(ctx context.Context, method, path, body, want string) error {
	response, _, err := c.call(ctx, method, path, body)
	if err == nil && !bytes.Contains(response, []byte(want)) {
		return fmt.Errorf("%s %s: the response lacks %s: %.300s", method, path, want, response)
	}
	return err
}

// count returns how often the response to a GET contains text.
func (c *httpConnection) count(ctx context.Context, path, text string) (int, error) {
	response, _, err := c.call(ctx, http.MethodGet, path, "")
	return bytes.Count(response, []byte(text)), err
}
