package interop

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

// startProxy starts muster proxy with more environment variables, and waits until it responds at the returned address.
func startProxy(t testing.TB, nodes []string, env ...string) (p *process, address string) {
	t.Helper()
	return startProxyOf(t, testcluster.Binary(t), nodes, env...)
}

func startProxyOf(t testing.TB, binary string, nodes []string, env ...string) (p *process, address string) {
	t.Helper()
	address = testutil.FreeAddress(t)
	p = startProcess(t, env, binary, "proxy", "--addr", strings.Join(nodes, ","), "--listen", address)
	testutil.Eventually(t, timeout, func() error {
		_, err := testcluster.Get(t.Context(), "http://"+address+"/metrics")
		return err
	})
	return p, address
}

// caller calls services at a proxy, over connections that stay open. It is safe for concurrent use.
type caller struct {
	client *http.Client
	proxy  string
}

func newCaller(t testing.TB, proxy string, connections int) caller {
	transport := &http.Transport{
		MaxConnsPerHost: connections, MaxIdleConnsPerHost: connections, DisableCompression: true,
	}
	t.Cleanup(transport.CloseIdleConnections)
	return caller{&http.Client{Transport: transport, Timeout: timeout}, proxy}
}

// call replaces the content of received with the body of the response. It returns an error unless the status is 200.
func (c caller) call(ctx context.Context, method, service, path string, body []byte, received *bytes.Buffer) error {
	request, err := http.NewRequestWithContext(ctx, method, "http://"+c.proxy+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Host = service
	response, err := c.client.Do(request)
	if err != nil {
		return err
	}
	defer func() { _ = response.Body.Close() }()
	received.Reset()
	if _, err := received.ReadFrom(response.Body); err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s http://%s%s: %s: %s", method, service, path, response.Status, received)
	}
	return nil
}
