// Package demo has the parts of muster demo: server processes that can be killed ([Cluster]),
// sample services that call each other through the SDK ([Samples]), and the keys that control both
// ([RunLive]).
//
// This package is part of the command line. It is not a stable API.
package demo
