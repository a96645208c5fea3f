// Package traffic counts the calls and tries that a client makes to each service. The client
// collects reports from its [Counter] and sends them to any node, where the node/calls package
// stores them.
package traffic
