package mesh_test

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"

	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/lb"
	"github.com/musterhq/muster/registry"
)

// This example calls a service by name. It uses an in-memory registry as the source; a real
// application would use a client.Client.
func Example() {
	server := httptest.NewServer(mesh.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s charged by %s", r.URL.Query().Get("amount"), r.Host)
	})))
	defer server.Close()
	address := netip.MustParseAddrPort(server.Listener.Addr().String())
	reg := registry.New()
	if _, err := reg.Register(registry.Instance{
		Service: "payments", ID: "p1", Address: address.Addr().String(), Port: int(address.Port()),
	}); err != nil {
		log.Fatal(err)
	}

	transport := mesh.NewTransport(lb.Local(reg))
	defer transport.Close()
	c := &http.Client{Transport: transport}
	r, err := c.Get("http://payments/charge?amount=10")
	if err != nil {
		log.Fatal(err)
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(body))
	// Output: 10 charged by payments
}

// This example marks a POST request as safe to retry. The call fails here because the registry is
// empty.
func ExampleRetryable() {
	transport := mesh.NewTransport(lb.Local(registry.New()), mesh.WithRetries(2))
	defer transport.Close()
	r, err := http.NewRequest(http.MethodPost, "http://payments/charge", http.NoBody)
	if err != nil {
		log.Fatal(err)
	}
	r = r.WithContext(mesh.Retryable(r.Context()))
	_, err = transport.RoundTrip(r)
	fmt.Println(err)
	// Output: mesh: service not found: "payments"
}

// This example connects to a service that does not speak HTTP. Many libraries accept DialContext as
// a custom dial function, such as Options.Dialer in go-redis and Dialer.NetDialContext in
// gorilla/websocket.
func ExampleDialer() {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	defer listener.Close()
	go func() {
		if c, err := listener.Accept(); err == nil {
			fmt.Fprint(c, "+PONG")
			_ = c.Close()
		}
	}()
	reg := registry.New()
	port := listener.Addr().(*net.TCPAddr).Port
	if _, err := reg.Register(registry.Instance{
		Service: "sessions", ID: "s1", Address: "127.0.0.1", Port: port,
	}); err != nil {
		log.Fatal(err)
	}

	dialer, err := mesh.NewDialer(lb.Local(reg)) // In production, pass a client.Client.
	if err != nil {
		log.Fatal(err)
	}
	defer dialer.Close()
	c, err := dialer.DialContext(context.Background(), "tcp", "sessions:6379") // The port is ignored.
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	response, err := io.ReadAll(c)
	fmt.Println(string(response), err)
	// Output: +PONG <nil>
}
