package mesh

import (
	"context"
	"errors"
	"net"
	"net/http"
	"strings"
	"testing"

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
		"http://payments/":                         instance,
		"http://payments:8080/":                    instance,
		"https://payments:8443/":                   instance,
		"http://payments.service.muster/":          instance,
		"http://payments.eu.Service.Muster.:8080/": instance,
		"http://unknown.service.muster/":           notFound,
		"http://service.muster/":                   "service.muster:80",
		"http://payments.eu/":                      "payments.eu:80",
		"http://unknown/":                          notFound,
		"http://unknown:8080/":                     notFound,
		"http://Payments/":                         notFound,
		"https://api.example.com/":                 "api.example.com:443",
		"http://API.example.com:8080/":             "API.example.com:8080",
		"http://10.1.2.3.example/":                 "10.1.2.3.example:80",
		"http://payments./":                        "payments.:80",
		"http://payments.eu.:8080/":                "payments.eu.:8080",
		"http://127.0.0.1/":                        "127.0.0.1:80",
		"http://127.0.0.1:8080/":                   "127.0.0.1:8080",
		"http://[::1]:8080/":                       "[::1]:8080",
		"http://localhost/":                        "localhost:80",
		"http://LocalHost:8080/":                   "LocalHost:8080",
		"http://app.localhost:8080/":               "app.localhost:8080",
		"http://b%C3%BCcher/":                      "xn--bcher-kva:80",
		"http://b%C3%BCcher.example:8/":            "xn--bcher-kva.example:8",
	} {
		address, err := dialed.get(t, tr, url)
		if address != want || errors.Is(err, registry.ErrServiceNotFound) != (want == notFound) {
			t.Errorf("%s went to %q: %v; want %q", url, address, err, want)
		}
	}
}

// TestOtherHostsDoNotNeedTheSource: it would panic.
func TestOtherHostsDoNotNeedTheSource(t *testing.T) {
	var dialed dialLog
	tr := NewTransport(struct{ lb.Source }{}, WithBase(dialed.base()))
	defer tr.Close()
	if address, err := dialed.get(t, tr, "http://api.example.com/"); address != "api.example.com:80" {
		t.Errorf("got %q, %v, want %q", address, err, "api.example.com:80")
	}
}
