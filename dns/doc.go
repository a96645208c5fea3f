// Package dns answers DNS queries about services and hosts from the state of one node. It is authoritative for the
// domains muster., consul. and those of --dns-domain, which have the same names. It refuses all others.
// docs/reference/dns.md lists the names.
//
// DNS has no credentials, so the caller is always anonymous.
//
// This package is part of the Muster server. It is not a stable API.
package dns
