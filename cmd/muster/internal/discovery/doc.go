// Package discovery implements the commands that look up services and manage their traffic
// policies: services, discover, watch and policy.
//
// This package is part of the muster CLI. It is not a stable API.
package discovery
