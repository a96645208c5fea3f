package remote

import (
	"encoding/json"
	"encoding/pem"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
)

func TestTokenAndCAMayChange(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(r.Header.Get("Authorization"))
	}))
	defer server.Close()
	config := Config{
		URL:       server.Listener.Addr().String(),
		TokenFile: filepath.Join(t.TempDir(), "token"),
		CAFile:    filepath.Join(testutil.NewPKI(t), auth.CAFile),
	}
	testutil.WriteFile(t, config.TokenFile, "old\n")
	client, err := NewClient(config)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()

	var got string
	if _, err := client.Get(t.Context(), "/", &got); err == nil {
		t.Fatal("the client trusts a certificate of another CA")
	}
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	testutil.WriteFile(t, config.CAFile, string(ca))
	testutil.WriteFile(t, config.TokenFile, "new\n")
	if _, err := client.Get(t.Context(), "/", &got); err != nil || got != "Bearer new" {
		t.Errorf("got %q, %v, want the new token", got, err)
	}
	testutil.WriteFile(t, config.TokenFile, "")
	if _, err := client.Get(t.Context(), "/", &got); !errors.Is(err, ErrToken) {
		t.Errorf("with an empty file: got %v, want an error about the token", err)
	}
}

func TestOnlyACompleteResponseCounts(t *testing.T) {
	mux := http.NewServeMux()
	mux.Handle("/moved", http.RedirectHandler("/empty", http.StatusFound))
	for path, body := range map[string]string{"/empty": "[]", "/cut": "[1,", "/page": "<html>", "/nothing": ""} {
		mux.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) })
	}
	server := httptest.NewServer(mux)
	defer server.Close()
	client, err := NewClient(Config{URL: server.URL + "/"})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for _, path := range []string{"/empty", "/moved", "/cut", "/page", "/nothing", "/missing"} {
		_, err := client.Get(t.Context(), path, new([]int))
		if succeeded := err == nil; succeeded != (path == "/empty") {
			t.Errorf("%s: got the error %v", path, err)
		}
	}
}

func TestWrongConfigs(t *testing.T) {
	for want, config := range map[string]Config{
		"without credentials":    {URL: "https://user:secret@consul"},
		"single URL":             {URL: "a:8500,b:8500"},
		"URL \"unix:///run/c\"":  {URL: "unix:///run/c"},
		"start with http:// or ": {URL: "consul:8500", TokenFile: "token"},
		"does not use TLS":       {URL: "http://consul", CAFile: "ca.crt"},
		"read source token":      {URL: "127.0.0.1:8500", TokenFile: "missing"},
		"read source CA":         {URL: "consul:8501", CAFile: "missing"},
	} {
		_, err := NewClient(config)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%+v: got %v, want an error with %q", config, err, want)
		}
	}
}
