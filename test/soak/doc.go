// Package soak runs a secure cluster and its services for a long time to find resource leaks and
// rare failures. It requires Linux. Run it with `scripts/long.sh soak`.
//
// A simulated operator releases versions, restarts and kills instances, and injects faults into the
// nodes. Concurrent workloads call the services through the SDK and through proxies, and keep
// introducing new names for services, instances, versions, tokens, identities and hosts.
//
// The test fails if a call fails despite a documented guarantee, or if a process's memory,
// goroutines, open files or disk usage grow during the second half of the run. Growth is expected
// in the first half, while the bounded histories and caches fill up.
//
// Because a restart would hide a leak, only one node is ever restarted, and the other two take
// turns as leader.
//
// The test also causes outages of one service. Each sustained outage must produce exactly one
// incident, and there must be no other incidents.
package soak
