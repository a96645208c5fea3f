// Package dns implements Muster's DNS server. It answers queries for services and hosts using the
// node's local copy of the registry.
//
// The server is authoritative for "muster.", "consul." and any domains listed in the dns-domain
// setting. All of these domains contain the same records. Queries for other domains are refused.
// See docs/reference/dns.md for the supported names.
//
// The first query after a change of a service reads all its instances, and keeps those that answer
// the question. Further queries draw from these only as many records as fit into an answer. So their
// time does not depend on the size of the service.
//
// DNS queries carry no credentials, so they are always treated as anonymous.
//
// This package is part of the Muster server. It is not a stable API.
package dns
