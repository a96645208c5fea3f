// Package sites tests 'muster sync cluster' with real processes, set up as in docs/guides/two-sites.md:
// two secure clusters of three nodes in network namespaces, a round trip of 80 ms between them, mutual
// TLS with enforced rules, and a sync in each direction. It needs Linux.
//
// With -v, the tests print how many calls have failed, and how long each change took. They fail only if
// a change takes several times as long as usual, because the machine may be busy.
package sites
