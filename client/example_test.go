package client_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/clienttest"
	"github.com/musterhq/muster/registry"
)

// This example registers an instance and then discovers it. It runs against an in-memory registry;
// a real application would list its cluster's nodes in Addrs.
func Example() {
	server := clienttest.NewServer()
	defer server.Close()

	c, err := client.New(client.Config{Addrs: []string{server.URL}})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = c.Close() }()

	// The client sends heartbeats until the registration is closed.
	ctx := context.Background()
	r, err := c.Register(ctx, registry.Instance{Service: "payments", Address: "10.0.0.7", Port: 8080})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = r.Close(ctx) }()

	instances, err := c.Discover(ctx, "payments")
	if err != nil {
		log.Fatal(err)
	}
	for _, i := range instances {
		fmt.Println(i.Address, i.Port)
	}
	// Output: 10.0.0.7 8080
}

func ExampleClient_Discover() {
	c, err := client.New(client.Config{Addrs: []string{"http://127.0.0.1:7300", "http://127.0.0.1:7310"}})
	if err != nil {
		log.Print(err)
		return
	}
	defer func() { _ = c.Close() }()
	instances, err := c.Discover(context.Background(), "payments")
	switch {
	case errors.Is(err, registry.ErrServiceNotFound), errors.Is(err, registry.ErrNoHealthyInstances):
		fmt.Println("no payments service is available")
	case err != nil:
		fmt.Println(err)
	}
	for _, i := range instances {
		fmt.Println(i.Address, i.Port)
	}
}

func ExampleClient_Watch() {
	c, err := client.New(client.Config{Addrs: []string{"http://127.0.0.1:7300"}})
	if err != nil {
		log.Print(err)
		return
	}
	defer func() { _ = c.Close() }()
	for snapshot, err := range c.Watch(context.Background(), "payments") {
		if err != nil {
			log.Print(err) // The watch continues, and the last snapshot remains usable.
			continue
		}
		fmt.Println(len(snapshot.Instances), "instances")
	}
}

func ExampleNew_invalid() {
	_, err := client.New(client.Config{Addrs: []string{"ftp://n1"}})
	fmt.Println(err)
	// Output: config: Addrs[0]: invalid node address "ftp://n1": must be a URL such as http://127.0.0.1:7300
}

func ExampleClient_Register() {
	c, err := client.New(client.Config{Addrs: []string{"http://127.0.0.1:7300", "http://127.0.0.1:7310"}})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = c.Close() }()

	// With InBackground, the application starts even if the registry is down.
	ctx := context.Background()
	r, err := c.Register(ctx, registry.Instance{Service: "payments", Address: "10.0.0.7", Port: 8080},
		client.WithTTL(15*time.Second), client.WithDeregisterAfter(10*time.Minute), client.InBackground())
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		for status := range r.Changes(ctx) {
			log.Print("registration: ", status.State, " ", status.Err)
		}
	}()
}

// This example serves HTTP as an instance of the payments service. The instance is in discovery only
// while its database responds.
func ExampleClient_Serve() {
	var db *sql.DB // opened by the application

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	c, err := client.New(client.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	listener, err := net.Listen("tcp", ":8080")
	if err != nil {
		log.Fatal(err)
	}

	routes := http.NewServeMux()
	routes.Handle("GET /ready", c.ReadyHandler())
	server := &http.Server{Handler: routes, ReadHeaderTimeout: 5 * time.Second}
	instance := registry.Instance{Service: "payments", Metadata: map[string]string{"version": "2.4"}}
	if err := c.Serve(ctx, instance, listener, server, client.WithHealth(db.PingContext)); err != nil {
		log.Fatal(err)
	}
}

func ExampleRegistration_Drain() {
	var r *client.Registration // returned by Client.Register

	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	err := r.Drain(ctx)
	if drainErr, ok := errors.AsType[*client.DrainError](err); ok {
		log.Print("deregistered, but these clients may still send traffic: ", drainErr.Unconfirmed)
	}
	// No client picks the instance anymore, so the server can now shut down gracefully.
}
