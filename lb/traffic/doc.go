// Package traffic counts a client's calls to each service, including the individual attempts of
// each call. The client reads these statistics from a [Counter] and reports them to a registry
// node. On the node, the node/calls package stores the reports.
package traffic
