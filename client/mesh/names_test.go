package mesh

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// dialLog is a base transport that records the dialed addresses and connects to none.
type dialLog struct{ addresses []string }

var errNoConnection = errors.New("no connection")

func (d *dialLog) base() *http.Transport {
	return &http.Transport{DialContext: func(_ context.Context, _, address string) (net.Conn, error) {
		d.addresses = append(d.addresses, address)
		return nil, errNoConnection
	}}
}

// get calls a URL and returns the dialed address, or the error if none was dialed.
func (d *dialLog) get(t *testing.T, tr *Transport, url string) (address string, err error) {
	t.Helper()
	d.addresses = nil
	body := newStreamBody("")
	r, err := tr.RoundTrip(newRequest(t, "GET", url, body))
	if err == nil {
		r.Body.Close()
		t.Errorf("%s: a response without a connection", url)
	}
	if !body.closed.Load() {
		t.Errorf("%s: the request body was not closed", url)
	}
	if errors.Is(err, errNoConnection) {
		err = nil
	}
	return strings.Join(d.addresses, " "), err
}

func TestWhereHostsGo(t *testing.T) {
	const instance, notFound = "10.0.0.7:9000", ""
	reg := registry.New()
	for _, service := range []string{"payments", "payments.eu"} {
		if _, err := reg.Register(registry.Instance{Service: service, ID: "p1", Address: "10.0.0.7", Port: 9000}); err != nil {
			t.Fatal(err)
		}
	}
	var dialed dialLog
	tr := NewTransport(lb.Local(reg), WithBase(dialed.base()), WithRetries(0))
	defer tr.Close()
	for url, want := range map[string]string{
		"http://payments/":              instance,
		"http://payments:8080/":         instance,
		"https://payments:8443/":        instance,
		"http://payments.eu/":           instance,
		"http://payments.eu:8080/":      instance,
		"http://unknown/":               notFound,
		"http://unknown:8080/":          notFound,
		"http://Payments/":              notFound,
		"https://api.example.com/":      "api.example.com:443",
		"http://API.example.com:8080/":  "API.example.com:8080",
		"http://10.1.2.3.example/":      "10.1.2.3.example:80",
		"http://payments./":             "payments.:80",
		"http://payments.eu.:8080/":     "payments.eu.:8080",
		"http://127.0.0.1/":             "127.0.0.1:80",
		"http://127.0.0.1:8080/":        "127.0.0.1:8080",
		"http://[::1]:8080/":            "[::1]:8080",
		"http://localhost/":             "localhost:80",
		"http://LocalHost:8080/":        "LocalHost:8080",
		"http://app.localhost:8080/":    "app.localhost:8080",
		"http://b%C3%BCcher/":           "xn--bcher-kva:80",
		"http://b%C3%BCcher.example:8/": "xn--bcher-kva.example:8",
	} {
		address, err := dialed.get(t, tr, url)
		if address != want || errors.Is(err, registry.ErrServiceNotFound) != (want == notFound) {
			t.Errorf("%s went to %q: %v; want %q", url, address, err, want)
		}
	}
}

// TestGoneServiceIsNoDNSName also covers a service that had no healthy instance when it was called.
func TestGoneServiceIsNoDNSName(t *testing.T) {
	for _, status := range []registry.Status{registry.Healthy, registry.Unhealthy} {
		reg := registry.New()
		var dialed dialLog
		tr := NewTransport(lb.Local(reg), WithBase(dialed.base()), WithRetries(0))
		defer tr.Close()
		if address, err := dialed.get(t, tr, "http://payments.eu/"); address != "payments.eu:80" {
			t.Errorf("before the registration: %q, %v, want %q", address, err, "payments.eu:80")
		}
		if _, err := reg.Register(registry.Instance{Service: "payments.eu", ID: "p1", Address: "10.0.0.7", Port: 9000}); err != nil {
			t.Fatal(err)
		}
		if err := reg.ReportHealth("payments.eu", "p1", "", registry.Report{Status: status}); err != nil {
			t.Fatal(err)
		}
		if address, err := dialed.get(t, tr, "http://payments.eu/"); strings.HasPrefix(address, "payments") {
			t.Errorf("%s: a service was looked up in DNS: %v", status, err)
		}
		if err := reg.Deregister("payments.eu", "p1"); err != nil {
			t.Fatal(err)
		}
		if address, err := dialed.get(t, tr, "http://payments.eu:8080/"); strings.HasPrefix(address, "payments") {
			t.Errorf("%s: a service that is gone was looked up in DNS: %v", status, err)
		}
	}
}

// sourceFunc is a source that is polled.
type sourceFunc func(ctx context.Context) error

func (f sourceFunc) Discover(ctx context.Context, _ string) ([]registry.Instance, error) {
	return nil, f(ctx)
}

func TestUnansweredNameIsNoDNSName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		errDown := errors.New("no node answers")
		answer := errDown
		var dialed dialLog
		tr := NewTransport(sourceFunc(func(ctx context.Context) error {
			if answer == nil {
				<-ctx.Done()
				return ctx.Err()
			}
			return answer
		}), WithBase(dialed.base()))
		defer tr.Close()

		if address, err := dialed.get(t, tr, "http://api.example.com/"); address != "" || !errors.Is(err, errDown) {
			t.Errorf("without an answer: %q, %v, want no dial and errDown", address, err)
		}
		answer = registry.ErrServiceNotFound
		for _, next := range []error{errDown, nil} {
			if address, err := dialed.get(t, tr, "http://api.example.com/"); address != "api.example.com:80" {
				t.Errorf("with an answer: %q, %v, want %q", address, err, "api.example.com:80")
			}
			answer = next
		}
		start := time.Now()
		if address, err := dialed.get(t, tr, "http://api.example.com/"); address != "api.example.com:80" || time.Since(start) != recheckTimeout {
			t.Errorf("when the source hangs: %q after %s, %v", address, time.Since(start), err)
		}
	})
}
