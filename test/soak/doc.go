// Package soak runs a secure cluster with services for a long time, to find what grows and what fails rarely. It needs
// Linux. Run it with scripts/long.sh soak.
//
// An operator releases versions, restarts and kills instances, and injects faults into the nodes. Meanwhile, the
// activities call the services through the SDK and through proxies, and use ever-new names for services, instances,
// versions, tokens, identities and hosts.
//
// The test fails if a call fails that the documentation promises, or if the memory, goroutines, files or disk of a
// process grow in the second half. The first half fills the histories and caches, which have limits. A restart would
// hide a leak, so only one node is ever restarted. The other two lead in turn.
//
// One service also has outages. Each that lasts must make exactly one incident, and nothing else may make any.
package soak
