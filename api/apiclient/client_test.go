package apiclient

import (
	"net/http"
	"strings"
	"testing"
)

func TestParseAddress(t *testing.T) {
	for address, want := range map[string]string{
		"http://127.0.0.1:7300":     "http://127.0.0.1:7300",
		"https://muster.example/":   "https://muster.example",
		" 127.0.0.1:7300 ":          "http://127.0.0.1:7300",
		"localhost":                 "http://localhost",
		"[::1]:7300":                "http://[::1]:7300",
		"HTTP://N1.Example:7300":    "http://N1.Example:7300",
		"":                          "must be a URL such as",
		"ftp://h:1":                 "must be a URL such as",
		"http://":                   "must be a URL such as",
		"http://h:port":             "must be a URL such as",
		"h/muster":                  "http://h/muster",
		"http://h:1/a%2Fb/muster//": "http://h:1/a%2Fb/muster",
		"http://h:1?x=y":            "must not contain user info",
		"http://h:1?":               "must not contain user info",
		"http://h:":                 "port must be",
		"h:0":                       "port must be",
		"h:65536":                   "port must be",
		"http://[::1]:-1":           "must be a URL such as",
		"n1:7300,n2:7300":           "must be a URL such as",
		"http://user:secret@h:7300": "must not contain user info",
	} {
		c, err := New(address)
		switch {
		case err != nil && !strings.Contains(err.Error(), want):
			t.Errorf("%q: %v, want %q", address, err, want)
		case err == nil && c.endpoints.configured[0].url.String() != want:
			t.Errorf("%q becomes %s, want %s", address, c.endpoints.configured[0].url, want)
		}
	}
	if _, err := New(); err == nil {
		t.Error("New accepted no addresses")
	}
}

func TestDuplicateAddressesAreIgnored(t *testing.T) {
	c, err := New("http://n1:7300", "n2:7300", "N1:7300", "http://n1:7300/")
	if err != nil {
		t.Fatal(err)
	}
	c.endpoints.setDiscovered([]string{"http://N2:7300"})
	if c.endpoints.count() != 2 || c.endpoints.configured[0].url.String() != "http://n1:7300" {
		t.Errorf("%d nodes are known, first %s, want 2, first n1", c.endpoints.count(), c.endpoints.configured[0].url)
	}
}

func TestTokenIsSent(t *testing.T) {
	var token string
	node := serve(t, func(w http.ResponseWriter, r *http.Request) {
		token = r.Header.Get("Authorization")
		respondOK(w, r)
	})
	c := clientWith(t, Options{Addresses: []string{node.url}, Credentials: Credentials{Token: "secret"}})
	do(t, c, ListServices(Query{}))
	if token != "Bearer secret" {
		t.Errorf("got %q, want %q", token, "Bearer secret")
	}
}

func TestUserAgentNamesApplicationAndUser(t *testing.T) {
	t.Setenv("SUDO_USER", "an\r\nna")
	var agent string
	node := serve(t, func(w http.ResponseWriter, r *http.Request) {
		agent = r.UserAgent()
		respondOK(w, r)
	})
	c := client(t, node.url)
	do(t, c, ListServices(Query{}))
	if !strings.HasPrefix(agent, "apiclient.test") || !strings.Contains(agent, "(anna@") {
		t.Errorf("got %q, want the application and the user anna", agent)
	}
}

func TestIPv4AddressMayHaveBrackets(t *testing.T) {
	for address, want := range map[string]string{
		"[127.0.0.1]:7300": "http://127.0.0.1:7300", "http://[::1]:7300": "http://[::1]:7300",
	} {
		if u, err := ParseAddress(address); err != nil || u.String() != want {
			t.Errorf("%s is %v (%v), want %s", address, u, err, want)
		}
	}
}
