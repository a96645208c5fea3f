// Package mesh tests that services can be called by name while instances and registry nodes restart
// or fail. Instances and nodes run as separate processes. Each POST request carries an ID, so the
// tests can track which requests were handled.
//
// The tests are short by default. `scripts/long.sh mesh` runs them with 20 instances and 500 calls
// per second.
package mesh
