// Package sites tests 'muster sync cluster' with real processes, set up as described in
// docs/guides/two-sites.md.
//
// Two secure three-node clusters run in network namespaces, with a round-trip time of 80 ms between
// them. Services use mTLS with enforced access rules, and one sync runs in each direction. The
// tests require Linux.
//
// With -v, the tests print how many calls failed and how long each change took. To tolerate busy
// machines, they fail only if a change takes several times longer than usual.
package sites
