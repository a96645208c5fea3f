// Package interop tests Muster with third-party tools: Consul's Go client, Caddy, Traefik, HAProxy,
// nginx, Prometheus, promtool, unbound, dig, Nomad, go-kit, Chromium, and HTTP clients in many
// languages. `make interop` installs them and runs the tests. `make bench-proxy` compares 'muster
// proxy' with Traefik and HAProxy.
//
// The package is a separate module because Consul's client requires newer versions of Go and of
// some libraries than Muster does.
package interop
