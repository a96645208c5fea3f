package http

import (
	"net"
	nethttp "net/http"
	"net/netip"
	"slices"
	"strings"
)

// sourceAddress returns the IP address of the client. Each proxy appends the address of its own client to X-Forwarded-For, so the
// last address that is no trusted proxy is the first one that a client can't choose.
func (h *handler) sourceAddress(r *nethttp.Request) string {
	address, _, _ := net.SplitHostPort(r.RemoteAddr)
	if len(h.proxies) == 0 {
		return address
	}
	source, _ := netip.ParseAddr(address)
	for _, text := range slices.Backward(strings.Split(strings.Join(r.Header.Values("X-Forwarded-For"), ","), ",")) {
		trusted := slices.ContainsFunc(h.proxies, func(p netip.Prefix) bool { return p.Contains(source) })
		client, ok := parseForwarded(strings.TrimSpace(text))
		if !trusted || !ok || client.IsLoopback() && !source.IsLoopback() { // That client runs on the machine of the proxy.
			break
		}
		source, address = client, client.String()
	}
	return address
}

// parseForwarded parses an address in X-Forwarded-For. Some proxies add the port.
func parseForwarded(text string) (netip.Addr, bool) {
	if host, _, err := net.SplitHostPort(text); err == nil {
		text = host
	}
	ip, err := netip.ParseAddr(text)
	return ip.Unmap().WithZone(""), err == nil
}
