package http

import (
	"net"
	nethttp "net/http"
	"net/netip"
	"slices"
	"strings"
)

// sourceAddress returns the IP address of the client. Each proxy appends the address of its own
// client to X-Forwarded-For, and a client can put any addresses before these. So sourceAddress
// reads the list from its end, and stops at the first address that is not a trusted proxy.
func (h *handler) sourceAddress(r *nethttp.Request) string {
	address, _, _ := net.SplitHostPort(r.RemoteAddr)
	if len(h.config.TrustedProxies) == 0 {
		return address
	}

	source, _ := netip.ParseAddr(address)
	forwarded := strings.Join(r.Header.Values("X-Forwarded-For"), ",")
	for _, text := range slices.Backward(strings.Split(forwarded, ",")) {
		client, ok := parseForwarded(strings.TrimSpace(text))
		if !ok || !h.isTrustedProxy(source) {
			break
		}
		if client.IsLoopback() && !source.IsLoopback() {
			break // The client runs on the machine of the proxy, so it has the address of the proxy.
		}
		source = client
		address = client.String()
	}
	return address
}

func (h *handler) isTrustedProxy(ip netip.Addr) bool {
	return slices.ContainsFunc(h.config.TrustedProxies, func(p netip.Prefix) bool { return p.Contains(ip) })
}

// parseForwarded parses an address in X-Forwarded-For. Some proxies add the port.
func parseForwarded(text string) (netip.Addr, bool) {
	if host, _, err := net.SplitHostPort(text); err == nil {
		text = host
	}
	ip, err := netip.ParseAddr(text)
	return ip.Unmap().WithZone(""), err == nil
}
