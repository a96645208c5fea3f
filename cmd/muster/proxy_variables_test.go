package main

import (
	"net"
	"os"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
)

func TestRunAddsLocalhostToNoProxy(t *testing.T) {
	const local = "localhost,127.0.0.1,::1,127.0.0.0/8"
	for _, test := range []struct{ lower, upper, want string }{
		{"", "", local + " " + local},
		{"", "a, localhost", "a," + local + " a," + local},
		{"a", "b", "a,b," + local + " b,a," + local},
		{"*", "", "* *"},
		{"a", "*", "a," + local + " *"},
	} {
		t.Setenv("no_proxy", test.lower)
		t.Setenv("NO_PROXY", test.upper)
		run(t, "127.0.0.1:1", "run web --port 1 --proxy -- sh -c", `echo "$no_proxy $NO_PROXY"`).
			want(exitOK, test.want+"\n")
	}
}

func TestProxyDoesNotUseItself(t *testing.T) {
	for value, staysForHTTPS := range map[string]bool{
		"http://user:secret@alias:PORT/": false, "[::1]:PORT": false, "http://company:1": true,
	} {
		address := testutil.FreeAddress(t)
		_, port, _ := net.SplitHostPort(address)
		value = strings.Replace(value, "PORT", port, 1)
		stays := map[string]bool{
			"http_proxy": false, "HTTP_PROXY": false, "https_proxy": staysForHTTPS, "HTTPS_PROXY": staysForHTTPS,
		}
		for name := range stays {
			t.Setenv(name, value)
		}
		run(t, "127.0.0.1:1", "run web --port 1 --proxy --proxy-listen "+address+" -- printenv https_proxy").
			want(exitOK, value+"\n")
		for name, want := range stays {
			if got := os.Getenv(name) != ""; got != want {
				t.Errorf("the proxy at %s uses %s=%s: %t, want %t", address, name, value, got, want)
			}
		}
	}
}
