package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/registry"
)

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
			log.Print(err) // what was seen is still valid
			continue
		}
		fmt.Println(len(snapshot.Instances), "instances")
	}
}

func ExampleNew_invalid() {
	_, err := client.New(client.Config{Addrs: []string{"ftp://n1"}})
	fmt.Println(err)
	// Output: config: Addrs[0]: "ftp://n1" is not a node address such as http://127.0.0.1:7300
}

func ExampleClient_Register() {
	c, err := client.New(client.Config{Addrs: []string{"http://127.0.0.1:7300", "http://127.0.0.1:7310"}})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = c.Close() }()

	// The application starts whether or not the registry is there.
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

// The server accepts calls while it is held, because they decide its verdict. Only its readiness probe waits.
func ExampleRegistration_AwaitReady() {
	c, err := client.New(client.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer func() { _ = c.Close() }()

	var isReady atomic.Bool
	http.HandleFunc("GET /ready", func(w http.ResponseWriter, _ *http.Request) {
		if !isReady.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	listener, err := net.Listen("tcp", "127.0.0.1:8080")
	if err != nil {
		log.Fatal(err)
	}

	ctx := context.Background()
	instance := registry.Instance{
		Service: "payments", Address: "127.0.0.1", Port: 8080, Metadata: map[string]string{"version": "2.4"},
	}
	r, err := c.Register(ctx, instance, client.InBackground())
	if err != nil {
		log.Fatal(err)
	}
	go func() {
		var logged string
		err := r.AwaitReady(ctx, func(reason error) {
			if reason.Error() != logged {
				logged = reason.Error()
				log.Print("not ready: ", reason)
			}
		})
		isReady.Store(err == nil)
	}()
	log.Print(http.Serve(listener, nil))
}

func ExampleRegistration_Drain() {
	var r *client.Registration // of Client.Register

	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	err := r.Drain(ctx)
	if drainErr, ok := errors.AsType[*client.DrainError](err); ok {
		log.Print("deregistered, but these may still send calls: ", drainErr.Unconfirmed)
	}
	// Now the server may shut down: no client chooses the instance any more.
}
