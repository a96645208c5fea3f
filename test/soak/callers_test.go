package soak

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/client/grpcresolver"
	"github.com/musterhq/muster/client/mesh"
	"github.com/musterhq/muster/test/fakeservice"
)

// caller is a process that calls services for the test, as an HTTP proxy.
type caller struct {
	name   string
	client *http.Client
}

func newCaller(name, address string) caller {
	return caller{
		name, &http.Client{Transport: &http.Transport{Proxy: http.ProxyURL(&url.URL{Scheme: "http", Host: address})}},
	}
}

// callFromAll lets each caller call a service, and expects a status.
func (s *system) callFromAll(ctx context.Context, method, service string, status int) (failures error) {
	for _, c := range s.callers {
		if err := call(ctx, c.client, method, "http://"+service+"/", status); err != nil {
			failures = errors.Join(failures, fmt.Errorf("from %s: %w", c.name, err))
		}
	}
	return failures
}

func call(ctx context.Context, c *http.Client, method, url string, status int) error {
	var body io.Reader
	if method == http.MethodPost {
		body = strings.NewReader("amount=10")
	}
	request, err := http.NewRequestWithContext(ctx, method, url, body)
	if err != nil {
		return err
	}
	_, err = send(c, request, status)
	return err
}

// send returns the body of a response with the expected status.
func send(c *http.Client, request *http.Request, status int) ([]byte, error) {
	response, err := c.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != status {
		err = fmt.Errorf("%s %s: got %s, want %d: %s", request.Method, request.URL, response.Status, status, body)
	}
	return body, err
}

const roleShop = "shop"

type shopConfig struct {
	Nodes                           []string
	CAFile, Token, Listen, Profiles string
}

// runShop is an application with the SDK. It passes each request on to the service that its host names. For the path
// /grpc, it calls payments with gRPC. It runs until its input ends.
func runShop(in *json.Decoder, _ *json.Encoder) error {
	var c shopConfig
	if err := in.Decode(&c); err != nil {
		return err
	}
	go fakeservice.ServeProfiles(c.Profiles)
	muster, err := client.New(client.Config{Addrs: c.Nodes, CAFile: c.CAFile, Token: c.Token, Identity: "shop"})
	if err != nil {
		return err
	}
	options, err := grpcresolver.DialOptions(muster)
	if err != nil {
		return err
	}
	conn, err := grpc.NewClient("muster:///payments",
		append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))...)
	if err != nil {
		return err
	}

	fail := func(w http.ResponseWriter, _ *http.Request, err error) {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
	routes := http.NewServeMux()
	routes.Handle("/",
		&httputil.ReverseProxy{Transport: mesh.NewTransport(muster), Rewrite: bufferBody, ErrorHandler: fail})
	routes.HandleFunc("/grpc", func(w http.ResponseWriter, r *http.Request) {
		if _, err := grpc_health_v1.NewHealthClient(conn).
			Check(r.Context(), new(grpc_health_v1.HealthCheckRequest)); err != nil {
			fail(w, r, err)
		}
	})
	server := &http.Server{Addr: c.Listen, Handler: routes, ReadHeaderTimeout: time.Minute}
	go func() { panic(server.ListenAndServe()) }()
	_ = in.Decode(new(any))
	return nil
}

// bufferBody lets the mesh send a body again, as it can for a request that an application builds itself.
func bufferBody(r *httputil.ProxyRequest) {
	if body, _ := io.ReadAll(r.In.Body); len(body) > 0 {
		r.Out.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(string(body))), nil }
		r.Out.Body, _ = r.Out.GetBody()
	}
}
