package api

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/musterhq/muster/registry"
)

func TestRequestsOfCalls(t *testing.T) {
	var got string
	node := serve(t, func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		got = strings.TrimSpace(fmt.Sprintf("%s %s %s %s", r.Method, r.RequestURI, r.Header.Get("Content-Type"), body))
		w.WriteHeader(http.StatusCreated)
		fmt.Fprint(w, `{"service": "a/b", "id": "10.0.0.7:80"}`)
	})
	c := client(t, node.url)
	i := registry.Instance{Service: "a/b", Address: "10.0.0.7", Port: 80}
	answer, err := Do(t.Context(), c, Register(i))
	if want := `POST /v1/services/a%2Fb/instances application/json {"address":"10.0.0.7","port":80}`; err != nil ||
		!answer.Created ||
		got != want {
		t.Errorf("%v, created %v\n%s\n%s", err, answer.Created, got, want)
	}
	if _, err = Do(t.Context(), c, Discover("a/b", Query{Filter: `id == "x&y"`, Tags: []string{"a", "b"}})); err != nil {
		t.Error(err)
	}
	if want := "GET /v1/services/a%2Fb?filter=id+%3D%3D+%22x%26y%22&tag=a&tag=b"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}
