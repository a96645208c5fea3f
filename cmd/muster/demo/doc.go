// Package demo has the parts of muster demo: server processes that can be killed ([Cluster]), and sample services that call
// each other through the SDK ([Samples]). Muster dev --demo uses the same sample services.
//
// This package is part of the Muster server. It is not a stable API.
package demo
