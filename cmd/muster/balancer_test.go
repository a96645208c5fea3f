package main

import (
	"fmt"
	nethttp "net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/http"
	"github.com/musterhq/muster/internal/testutil"
)

// serveThreeNodes returns the URLs of three nodes.
// The function advertise gets these URLs, and may change what the nodes advertise.
func serveThreeNodes(t *testing.T, advertise func(urls []string)) (urls []string) {
	t.Helper()
	log := newLog(t)
	var servers []*httptest.Server
	for range 3 {
		s := httptest.NewUnstartedServer(nil)
		t.Cleanup(s.Close)
		servers, urls = append(servers, s), append(urls, "http://"+s.Listener.Addr().String())
	}
	advertised := slices.Clone(urls)
	advertise(advertised)
	for i, s := range servers {
		front, err := http.New(http.Config{Node: log.Join(fmt.Sprint("n", i+1), advertised[i]).Node})
		if err != nil {
			t.Fatal(err)
		}
		s.Config.Handler = front.Handler()
		s.Start()
	}
	return urls
}

// hide makes all nodes advertise addresses that can't be reached.
func hide(urls []string) {
	for i := range urls {
		urls[i] = fmt.Sprint("http://127.0.0.1:", i+1)
	}
}

func TestCommandsBehindABalancer(t *testing.T) {
	t.Parallel()
	addr := testutil.StartBalancer(t, serveThreeNodes(t, hide)...)
	file := filepath.Join(t.TempDir(), "snapshot")
	for _, line := range []string{
		"register team/pay --id rack/1 --address 10.0.0.7 --port 80", "discover team/pay --consistent",
		"why team/pay rack/1",
		"maintenance team/pay rack/1 on", "cluster", "snapshot save " + file, "snapshot restore " + file,
	} {
		run(t, addr+"/", line).wantSuccess()
	}

	sdk, err := client.New(client.Config{Addrs: []string{addr}})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = sdk.Close() }()
	run(t, addr, "register web --id w1 --address 10.0.0.7 --port 80").wantSuccess()
	eventually(t, func() error {
		run(t, addr, "register web --id w2 --address 10.0.0.8 --port 80").wantSuccess()
		if _, err := sdk.Discover(t.Context(), "web"); err != nil {
			return err
		}
		// The first drains may come before the SDK has opened its watch.
		got := run(t, addr, "deregister web w2 --drain 5s -o json").wantSuccess().stdout
		if !strings.Contains(got, `"unconfirmed": []`) {
			t.Fatalf("the drain returned %s, want no unconfirmed clients", got)
		}
		if !strings.Contains(got, `"confirmed": 1`) {
			return fmt.Errorf("the drain returned %s, want one confirmation", got)
		}
		return nil
	})
}

func TestDoctorBehindABalancer(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		advertise func(urls []string)
		stopped   []string // addresses that the balancer uses too
		want      string
	}{
		"nodes can be reached":   {advertise: func([]string) {}, want: "all nodes are reachable\n"},
		"nodes can't be reached": {advertise: hide, want: "all nodes are reachable through --addr"},
		"address without a node": {
			advertise: hide, stopped: []string{"http://127.0.0.1:1"}, want: "all nodes are reachable through --addr",
		},
		"nodes share one address": {
			advertise: func(urls []string) { urls[1], urls[2] = urls[0], urls[0] }, want: "all nodes are reachable\n",
		},
	} {
		t.Run(name, func(t *testing.T) {
			addr := testutil.StartBalancer(t, append(serveThreeNodes(t, test.advertise), test.stopped...)...)
			got := run(t, addr, "doctor").wantSuccess().stdout
			if !strings.Contains(got, test.want) || !strings.Contains(got, "keeping up: n1, n2, n3") {
				t.Errorf("got\n%s\nwant %q and results of all nodes", got, test.want)
			}
		})
	}
}

func TestBodyLimitOfAProxyIsNamed(t *testing.T) {
	t.Parallel()
	proxy := serveHandler(t, func(w nethttp.ResponseWriter, _ *nethttp.Request) {
		w.WriteHeader(nethttp.StatusRequestEntityTooLarge)
	})
	file := filepath.Join(t.TempDir(), "snapshot")
	run(t, serveCluster(t), "snapshot save", file).wantSuccess()
	got := run(t, proxy, "snapshot restore", file)
	got.wantError(exitFailed, "proxy at "+proxy, "client_max_body_size")
	if strings.Contains(got.stderr, "may ") {
		t.Errorf("got %q, want no doubt about the outcome", got.stderr)
	}
}
