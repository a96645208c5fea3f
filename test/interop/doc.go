// Package interop tests Muster with third-party tools: Consul's Go client, Caddy, Traefik, HAProxy, nginx, Prometheus,
// promtool, unbound, dig, Nomad, go-kit, Chromium, and the HTTP clients of many languages. `make interop` installs them
// and runs the tests. `make bench-proxy` compares muster proxy with Traefik and HAProxy.
//
// The package is a module of its own, because Consul's client needs newer versions of Go and of some libraries than
// Muster uses.
package interop
