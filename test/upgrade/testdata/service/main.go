// Service is an application with the SDK and an identity. The test builds it with both versions of the SDK.
package main

import (
	"context"
	"flag"
	"io"
	"log"
	"net"
	"net/http"
	"time"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/registry"
)

func main() {
	name := flag.String("name", "", "name of the service")
	version := flag.String("version", "1", "version of the instance, with which it responds")
	listen := flag.String("listen", "127.0.0.1:0", "address to listen on")
	next := flag.String("call", "", "URL to call for each request")
	flag.Parse()
	log.Fatal(run(context.Background(), *name, *version, *listen, *next))
}

func run(ctx context.Context, name, version, listen, next string) error {
	muster, err := client.New(client.Config{Identity: name})
	if err != nil {
		return err
	}
	plain, err := new(net.ListenConfig).Listen(ctx, "tcp", listen)
	if err != nil {
		return err
	}
	listener := muster.Listener(plain)
	_, err = muster.Register(ctx, registry.Instance{
		Service:  name,
		Address:  "127.0.0.1",
		Port:     plain.Addr().(*net.TCPAddr).Port,
		Metadata: map[string]string{"version": version},
	})
	if err != nil {
		return err
	}

	services := &http.Client{Transport: mesh.NewTransport(muster), Timeout: 10 * time.Second}
	return http.Serve(listener, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if next == "" {
			_, _ = io.WriteString(w, version)
			return
		}
		response, err := services.Post(next, "", nil)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer response.Body.Close()
		w.WriteHeader(response.StatusCode)
		_, _ = io.Copy(w, response.Body)
	}))
}
