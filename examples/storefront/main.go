// Command storefront registers itself with Muster, calls the orders service by name, and drains
// before it shuts down.
package main

import (
	"context"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/registry"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	muster, err := client.New(client.Config{}) // The nodes' addresses come from MUSTER_ADDR.
	if err != nil {
		log.Fatal(err)
	}
	defer muster.Close()
	listener, err := net.Listen("tcp", "127.0.0.1:0") // With callers on other machines, use ":8080".
	if err != nil {
		log.Fatal(err)
	}
	prices := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "orders", Path: "/prices"})
	prices.Transport = mesh.NewTransport(muster) // It picks a healthy instance, and retries when that is safe.
	server := &http.Server{Handler: mesh.Handler(prices), ReadHeaderTimeout: 5 * time.Second}
	if err := muster.Serve(ctx, registry.Instance{Service: "storefront"}, listener, server); err != nil {
		log.Fatal(err)
	}
}
