// Package dns answers DNS queries about services and hosts from the state of one node. It is
// authoritative for the domains muster. and consul., and for the domains of --dns-domain. Each
// domain contains the same names. Queries for any other domain are refused. docs/reference/dns.md
// lists the names.
//
// DNS has no credentials, so the caller is always anonymous.
//
// This package is part of the Muster server. It is not a stable API.
package dns
