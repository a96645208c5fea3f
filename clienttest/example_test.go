package clienttest_test

import (
	"context"
	"errors"
	"fmt"
	"log"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/clienttest"
	"github.com/musterhq/muster/registry"
)

// chargeAt is the code under test.
func chargeAt(ctx context.Context, c *client.Client) string {
	instances, err := c.Discover(ctx, "payments")
	if errors.Is(err, registry.ErrServiceNotFound) {
		return "nowhere"
	}
	if err != nil {
		return err.Error()
	}
	return instances[0].Address
}

func Example() {
	s := clienttest.NewServer()
	defer s.Close()
	c := s.Client()
	fmt.Println(chargeAt(context.Background(), c))

	s.Register(registry.Instance{Service: "payments", ID: "p1", Address: "10.0.0.7", Port: 8080})
	fmt.Println(chargeAt(context.Background(), c))
	// Output:
	// nowhere
	// 10.0.0.7
}

// This example verifies that an application registers and deregisters itself.
func ExampleServer_Instances() {
	s := clienttest.NewServer()
	defer s.Close()
	ctx := context.Background()
	r, err := s.Client().
		Register(ctx, registry.Instance{Service: "payments", ID: "p1", Address: "10.0.0.7", Port: 8080})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(len(s.Instances("payments")))
	fmt.Println(r.Close(ctx), len(s.Instances("payments")))
	// Output:
	// 1
	// <nil> 0
}
