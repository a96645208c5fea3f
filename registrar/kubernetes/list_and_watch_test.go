package kubernetes

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/registrar/remote"
)

const noError = "<nil>"

// respondWith returns a cluster whose API server always gives the same response.
func respondWith(t *testing.T, status int, body string) *Cluster {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query()
		if query.Get("labelSelector") != "muster.service" || query.Has("resourceVersion") {
			t.Errorf("got %s, want a request for the newest slices with the label", r.URL)
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}))
	t.Cleanup(server.Close)
	client, err := remote.NewClient(remote.Config{URL: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return &Cluster{Client: client, Owner: "kubernetes:prod", Services: auth.Patterns{auth.AllServices}}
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
