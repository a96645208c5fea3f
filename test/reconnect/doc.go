// Package reconnect tests how thousands of clients return to the registry after all of its nodes were unavailable, or
// after it has lost their registrations.
//
// The test is short by default. `scripts/long.sh reconnect` runs it with 10,000 clients.
package reconnect
