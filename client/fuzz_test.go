package client

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// FuzzInput gives a client any bytes as the body of all responses, or as its cache file. The client must not panic, and
// its calls must end. It has no network.
func FuzzInput(f *testing.F) {
	const (
		asResponse = iota
		asCacheFile
		asCachedServices // with a valid checksum
		inputs
	)
	const instance = `{"service": "web", "id": "a", "address": "127.0.0.1", "port": 80, "status": "healthy", ` +
		`"lease": {"ttl": "1s"}}`
	const services = `[{"service": "web", "index": 1, "instances": [` + instance +
		`], "cluster": "c", "state_index": 1}]`
	withChecksum := func(b []byte) []byte {
		return fmt.Appendf(nil, `{"format": %d, "checksum": %d, "services":%s}`, cacheFileFormat, checksum(b), b)
	}
	f.Add(uint8(asResponse), []byte(`{"event": "hello", "data": {"watch": "w"}}
{"event": "snapshot", "id": 1, "data": {"service": "web", "index": 1, "instances": [`+instance+`]}}
{"event": "delta", "id": 2, "data": {"service": "web", "index": 2, "upserted": [`+instance+`], "removed": ["b"]}}
{"event": "bookmark", "id": 3, "data": {"age": "1s"}}
`))
	f.Add(uint8(asResponse), []byte(instance))
	f.Add(uint8(asResponse), []byte(`{"service": "web", "index": 1, "instances": [`+instance+`]}`))
	f.Add(uint8(asResponse), []byte(`{"id": "c", "nodes": [{"id": "n1", "http": "http://127.0.0.2:1"}]}`))
	f.Add(uint8(asCacheFile), withChecksum([]byte(services)))
	f.Add(uint8(asCachedServices), []byte(services))

	f.Fuzz(func(t *testing.T, input uint8, b []byte) {
		config := Config{Addrs: []string{"http://127.0.0.1:1"}, Transport: fixedBody(b), Timeout: time.Second}
		if input%inputs == asCachedServices {
			b = withChecksum(b)
		}
		if input%inputs != asResponse {
			config.Transport, config.CacheFile = fixedBody(nil), filepath.Join(t.TempDir(), "cache")
			if err := os.WriteFile(config.CacheFile, b, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		synctest.Test(t, func(t *testing.T) {
			defer time.Sleep(time.Second) // The transport ignores that its request has ended.
			c, err := New(config)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = c.Close() }()
			_, _ = c.Discover(t.Context(), "web")
			_, _ = c.DiscoverWith(t.Context(), "web")
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			for range c.Watch(ctx, "web") {
				c.Age("web")
			}
			ctx, cancel = context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, _ = c.Register(ctx, registry.Instance{Service: "web", Address: "127.0.0.1", Port: 80})
			time.Sleep(time.Second) // for heartbeats
		})
	})
}

// fixedBody responds to all requests.
type fixedBody []byte

func (b fixedBody) RoundTrip(r *http.Request) (*http.Response, error) {
	time.Sleep(100 * time.Millisecond) // The client may retry a request until its time is up.
	header := http.Header{api.HeaderCluster: {"c"}, api.HeaderIndex: {"1"}}
	return &http.Response{
		StatusCode: http.StatusOK, Header: header, Body: io.NopCloser(bytes.NewReader(b)), Request: r,
	}, nil
}
