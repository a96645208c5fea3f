// Package demo has the parts of muster demo: server processes that can be killed ([Cluster]), and sample services that call
// each other through the SDK ([Samples]). Muster dev --demo uses the same sample services.
package demo
