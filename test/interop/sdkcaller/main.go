// Command sdkcaller uses one service through the Go SDK, so that a benchmark can measure the SDK in
// a process of its own. Each request that it receives makes it use the service once.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/client/mesh"
)

// use uses the service once.
type use func(context.Context) error

func main() {
	node := flag.String("addr", "", "address of a node")
	listen := flag.String("listen", "", "address at which to receive requests")
	service := flag.String("service", "", "service to use")
	way := flag.String("way", "", "mesh, grpc or watch")
	flag.Parse()
	log.Fatal(run(*node, *listen, *service, *way))
}

func run(node, listen, service, way string) error {
	c, err := client.New(client.Config{Addrs: []string{node}})
	if err != nil {
		return err
	}
	ways := map[string]func(*client.Client, string) (use, error){
		"mesh": callHTTP, "grpc": callGRPC, "watch": watch,
	}
	if ways[way] == nil {
		return fmt.Errorf("unknown way %q", way)
	}
	useOnce, err := ways[way](c, service)
	if err != nil {
		return err
	}
	return http.ListenAndServe(listen, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := useOnce(r.Context()); err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
		}
	}))
}

func callHTTP(c *client.Client, service string) (use, error) {
	transport, err := mesh.New(c)
	return func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+service+"/", nil)
		if err != nil {
			return err
		}
		response, err := transport.RoundTrip(request)
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, response.Body)
		return errors.Join(err, response.Body.Close())
	}, err
}

func callGRPC(c *client.Client, service string) (use, error) {
	options, err := grpcresolver.DialOptions(c)
	if err != nil {
		return nil, err
	}
	options = append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))
	conn, err := grpc.NewClient("muster:///"+service, options...)
	return func(ctx context.Context) error {
		_, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
		return err
	}, err
}

func watch(c *client.Client, service string) (use, error) {
	go func() {
		for _, err := range c.Watch(context.Background(), service) {
			if err != nil {
				log.Print(err) // The next use fails too.
			}
		}
	}()
	return func(context.Context) error { return c.CacheError(service) }, nil
}
