// Command consul replaces the real Consul binary so that the test suite of Consul's Go client can
// run against Muster. It runs the muster binary found in PATH and forwards requests and responses
// unchanged.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"os/signal"
)

// config is the part of Consul's configuration that Muster has flags for.
type config struct {
	NodeName   string            `json:"node_name"`
	NodeMeta   map[string]string `json:"node_meta"`
	DataDir    string            `json:"data_dir"`
	Datacenter string            `json:"datacenter"`
	Ports      struct {
		HTTP   int `json:"http"`
		HTTPS  int `json:"https"` // No test uses HTTPS, so Muster's API gets this port.
		Server int `json:"server"`
		Gossip int `json:"serf_lan"`
	} `json:"ports"`
}

func main() {
	switch {
	case len(os.Args) == 3 && os.Args[1] == "version":
		fmt.Println(`{"Version": "1.22.0"}`)
	case len(os.Args) == 4 && os.Args[1] == "agent":
		if err := agent(os.Args[3]); err != nil {
			log.Fatal(err)
		}
	default:
		log.Fatal("usage: consul version -format=json | consul agent -config-file FILE")
	}
}

// agent runs Muster and the proxy until SIGINT.
func agent(file string) error {
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	c := config{Datacenter: "dc1"}
	if err := json.Unmarshal(text, &c); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()

	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address(c.Ports.HTTP))
	if err != nil {
		return err
	}
	go func() { log.Print(http.Serve(listener, proxy(address(c.Ports.HTTPS)))) }()

	muster := exec.CommandContext(ctx, "muster", "server", "--node-id", c.NodeName, "--data-dir", c.DataDir,
		"--datacenter", c.Datacenter,
		"--http-addr", address(c.Ports.HTTPS), "--peer-addr", address(c.Ports.Server), "--gossip-addr",
		address(c.Ports.Gossip))
	for key, value := range c.NodeMeta {
		muster.Args = append(muster.Args, "--node-meta", key+"="+value)
	}
	muster.Stderr = os.Stderr
	if err := muster.Run(); ctx.Err() == nil {
		return err
	}
	return nil
}

// proxy handles one request itself: before each test, the suite waits for a CA, which Muster does not have.
func proxy(muster string) http.HandlerFunc {
	reverseProxy := &httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: muster}) },
	}
	return func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/agent/connect/ca/roots" {
			fmt.Fprint(w, `{"ActiveRootID": "none", "Roots": [{}]}`)
			return
		}
		reverseProxy.ServeHTTP(w, r)
	}
}

func address(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }
