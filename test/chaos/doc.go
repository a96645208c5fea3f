// Package chaos injects random faults into a cluster of real processes while clients write, read and watch. It then
// checks with package consistency that the clients observed one consistent registry.
package chaos
