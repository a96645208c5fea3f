// Package mesh tests calls by service name while instances and nodes of the registry restart or fail. Instances and
// nodes are processes of their own, and each handled POST is identified by an ID.
//
// The tests are short by default. `scripts/long.sh mesh` runs them with 20 instances and 500 calls per second.
package mesh
