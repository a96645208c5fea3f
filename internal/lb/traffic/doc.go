// Package traffic collects statistics about a client's calls to each service. A [Counter] records
// both calls and their individual tries. The client reports these statistics to a registry node,
// which stores them using the node/calls package.
package traffic
