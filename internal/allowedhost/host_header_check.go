// Package allowedhost protects unauthenticated listeners from DNS rebinding. In this attack, a
// malicious site points its own domain at 127.0.0.1, which lets its pages reach local listeners
// through the browser. The Host header of such a request still contains the attacker's domain, so
// the request can be detected. See docs/decisions/0024-secure-or-insecure.md.
package allowedhost

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// Check returns an error if a request without TLS has a foreign domain name in Host. The allowed
// names are in lower case, without a final dot. If there are none, it checks only requests that
// arrive at a loopback address: at any other address, it can't know which names are legitimate.
func Check(r *http.Request, allowed []string) error {
	if r.TLS != nil {
		return nil
	}
	local, _ := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	onLoopback := local != nil && local.IP.IsLoopback()
	if !onLoopback && len(allowed) == 0 {
		return nil
	}

	name := strings.ToLower(strings.TrimSuffix((&url.URL{Host: r.Host}).Hostname(), "."))
	isDomainName := strings.Contains(name, ".") && net.ParseIP(name) == nil
	if !isDomainName || slices.Contains(allowed, name) {
		return nil
	}
	return fmt.Errorf("unrecognized name %.260q in the Host header (possible DNS rebinding attack); "+
		"use an IP address or localhost, or add the name to the allowed-host setting", name)
}

// Handler responds with the status 403 to requests that fail [Check], and passes all other requests
// to next.
func Handler(next http.Handler, allowed []string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if err := Check(r, allowed); err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}
