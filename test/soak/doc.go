// Package soak runs a secure cluster and its services for a long time to find resource leaks and
// rare failures. It requires Linux. Run it with `scripts/long.sh soak`.
//
// A simulated operator releases versions, restarts and kills instances, and injects faults into the
// nodes. Meanwhile, workloads call the services through the SDK and through proxies. To expose
// leaks, the workloads keep creating services, instances, versions, tokens, identities and hosts
// with new names.
//
// The test fails if a call that Muster guarantees to succeed returns an error. It also fails if the
// resource usage of any process (memory, goroutines, open files or disk space) grows during the
// second half of the run. Growth is expected in the first half, while the bounded histories and
// caches fill up.
//
// Because a restart would hide a leak, only one node is ever restarted, and the other two take
// turns as leader.
//
// The test also checks outage detection by taking one service down from time to time. Muster must
// record exactly one incident for each sustained outage, and none at any other time.
package soak
