// Package reconnect tests how thousands of clients reconnect after a complete registry outage, or
// after the registry has lost their registrations.
//
// The test is short by default. `scripts/long.sh reconnect` runs it with 10,000 clients.
package reconnect
