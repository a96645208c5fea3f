package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registrar/remote"
	"github.com/musterhq/muster/registry"
)

const noError = "<nil>"

// respondWith returns a cluster whose API server always gives the same response.
func respondWith(t *testing.T, status int, body string) *Cluster {
	t.Helper()
	return serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/api/v1/services" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		query := r.URL.Query()
		if query.Get("labelSelector") != "muster.service" || query.Has("resourceVersion") {
			t.Errorf("got %s, want a request for the newest slices with the label", r.URL)
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	})
}

func serve(t *testing.T, handler http.HandlerFunc) *Cluster {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	client, err := remote.NewClient(remote.Config{URL: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return &Cluster{
		Client: client, Owner: "kubernetes:prod", Services: auth.Patterns{"w*"}, Log: slog.New(slog.DiscardHandler),
		Registered: func(context.Context) ([]*registry.Instance, error) {
			return []*registry.Instance{{Service: "web", Port: 80}}, nil
		},
	}
}

func TestList(t *testing.T) {
	const item = `{"metadata": {"labels": {"muster.service": "web"}},
		"ports": [{"port": 80}], "endpoints": [{"addresses": ["10.0.0.1"]}]}`
	for _, test := range []struct {
		status  int
		body    string
		entries int
		err     string
	}{
		{200, `{"items": [` + item + `]}`, 1, noError},
		{200, `{"items": []}`, 0, noError},
		{200, `{"items": [` + item, 0, "unexpected end"},
		{200, `{"status": "ok"}`, 0, "not an EndpointSlice list"},
		{200, `<html>`, 0, "invalid character"},
		{403, `{"message": "forbidden"}`, 0, "list and watch endpointslices"},
		{503, `{"items": []}`, 0, "Service Unavailable"},
	} {
		entries, err := respondWith(t, test.status, test.body).List(t.Context())
		if len(entries) != test.entries || !strings.Contains(fmt.Sprint(err), test.err) {
			t.Errorf("got %d entries and %v, want %+v", len(entries), err, test)
		}
	}
}

func TestNewPodsKeepThePortInUseWhileTheLabelsSelectNone(t *testing.T) {
	var items atomic.Value
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/api/v1/services" {
			fmt.Fprintf(w, `{"items": [%s]}`, items.Load())
		}
	})
	withPorts := func(ports string) string {
		return `{"metadata": {"labels": {"muster.service": "Web"}}, "ports": [` + ports + `],
			"endpoints": [{"addresses": ["10.0.0.1"]}]}`
	}
	twoPorts := withPorts(`{"port": 90}, {"port": 80}`)
	for n, step := range []struct {
		items     string
		want      []int
		isRefused bool
	}{
		{twoPorts, []int{80}, true}, // The port comes from Muster.
		{`{"metadata": {"labels": {"muster.service": "web"}}}`, nil, false},
		{twoPorts, []int{80}, true},
		{withPorts(`{"port": 90}`), []int{90}, false},
		{twoPorts, []int{90}, true},
		{withPorts(`{"port": 80}`) + "," + withPorts(`{"port": 90}`), []int{80, 90}, false},
		{twoPorts, nil, true},
		{withPorts(`{"port": 90}`), []int{90}, false},
		{"", nil, false},
		{twoPorts, nil, true},
	} {
		items.Store(step.items)
		entries, err := c.List(t.Context())
		var got []int
		for _, e := range entries {
			if e.Err == nil {
				got = append(got, e.Instance.Port)
			}
		}
		isRefused := len(entries) > len(got)
		if err != nil || !slices.Equal(got, step.want) || isRefused != step.isRefused {
			t.Errorf("step %d: got the ports %v in %d entries and %v, want %+v", n, got, len(entries), err, step)
		}
	}
}

func TestServiceWithoutASelectorIsReported(t *testing.T) {
	const metadata = `"metadata": {"namespace": "shop", "name": %q, "labels": {"muster.service": %q}}`
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/api/v1/services" {
			_, _ = io.WriteString(w, `{"items": [{"metadata": {"namespace": "shop", "name": "slice-1",
				"labels": {"muster.service": "web", "kubernetes.io/service-name": "has-slice"}}}]}`)
			return
		}
		fmt.Fprintf(w, `{"items": [{%s}, {%s}, {%s}, {%s, "spec": {"selector": {"app": "web"}}}]}`,
			fmt.Sprintf(metadata, "lacks-slice", "web"), fmt.Sprintf(metadata, "has-slice", "web"),
			fmt.Sprintf(metadata, "not-chosen", "db"), fmt.Sprintf(metadata, "has-selector", "web"))
	})
	entries, err := c.List(t.Context())
	if err != nil || len(entries) != 1 {
		t.Fatalf("got %+v and %v, want one entry", entries, err)
	}
	if e := entries[0]; e.Origin != "Service shop/lacks-slice" || !errors.Is(e.Err, errNoSelector) {
		t.Errorf("got %+v, want a refusal of lacks-slice", e)
	}
}

func TestWatch(t *testing.T) {
	const added = `{"type": "ADDED", "object": {}}` + "\n"
	for _, test := range []struct {
		status  int
		body    string
		changes int // The start of the watch counts too.
		err     string
	}{
		{200, ``, 1, noError},
		{200, added + `{"type": "DELETED", "object": {}}`, 3, noError},
		{200, added + `{"type": "ERROR", "object": {"code": 410, "message": "too old"}}`, 2, "too old"},
		{200, added + `{"type": "DEL`, 2, "unexpected EOF"},
		{403, `{"message": "cannot watch"}`, 0, "cannot watch"},
	} {
		changes := 0
		err := respondWith(t, test.status, test.body).Watch(t.Context(), func() { changes++ })
		if changes != test.changes || !strings.Contains(fmt.Sprint(err), test.err) {
			t.Errorf("got %d changes and %v, want %+v", changes, err, test)
		}
	}
}

func TestInPod(t *testing.T) {
	for host, want := range map[string]string{"": "", "fd00::1": "https://[fd00::1]:443"} {
		env := map[string]string{"KUBERNETES_SERVICE_HOST": host, "KUBERNETES_SERVICE_PORT": "443"}
		if got := InPod(func(name string) string { return env[name] }).URL; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
