// Package dns answers DNS queries for services and hosts from a node's local state. It is
// authoritative for "muster.", "consul." and any domains in the dns-domain setting, and serves the
// same names under each. Queries for other domains are refused. See docs/reference/dns.md for the
// supported names.
//
// DNS queries carry no credentials, so they are always treated as anonymous.
//
// This package is part of the Muster server. It is not a stable API.
package dns
