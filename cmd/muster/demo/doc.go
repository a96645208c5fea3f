// Package demo implements 'muster demo': server processes that can be killed ([Cluster]), sample
// services that call each other through the SDK ([Samples]), and the interactive terminal that
// controls both ([RunLive]).
//
// This package is part of the command line. It is not a stable API.
package demo
