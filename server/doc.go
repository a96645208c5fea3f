// Package server runs one node of a cluster. [Start] starts the parts of the node in a fixed order, and [Node.Close] stops
// them in the reverse order. A [Node] is also what package http needs to answer requests.
package server
