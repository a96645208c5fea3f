// Package sites tests 'muster sync cluster' with real processes, using the setup described in
// docs/guides/two-sites.md. The tests require Linux.
//
// Two secure three-node clusters run in network namespaces, with a round-trip time of 80 ms between
// them. One sync process runs in each direction. Services use mTLS, and access rules are enforced.
//
// With -v, the tests print how many calls failed and how quickly each change took effect. The time
// limits are several times the usual durations, so that the tests also pass on busy machines.
package sites
