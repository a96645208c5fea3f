// Package chaos injects random faults into a cluster of real processes while clients write, read
// and watch. It then uses package consistency to verify that the clients observed a single
// consistent registry.
package chaos
