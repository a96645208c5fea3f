// Package traffic counts the calls that a client makes to services, and their tries. The client
// takes reports from its [Counter] and sends them to any node, where package node/calls keeps them.
package traffic
