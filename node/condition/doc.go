// Package condition decides whether each service is working. It is the only owner of that decision:
// the API, the metrics, the CLI and the dashboard display its result.
//
// A service is working only with evidence, which is an instance that receives traffic, in a current
// state, and call reports that show no failures. If a part of that is missing, its condition is
// unknown. docs/reference/conditions.md has the rules for users.
//
// The package does no I/O. Its files are:
//
//   - roster.go sorts the instances of a service, and finds those that receive traffic.
//   - failed_calls.go reads from the reports whether its calls, instances or versions fail.
//   - decide.go gives each service its condition and its cause.
//   - list.go does so for the services that a reader asks for.
//   - check_first.go follows failures to the service from which they spread.
//   - failed_place.go finds a machine or a zone that has failed as a whole.
//   - messages.go says what is wrong in words.
//
// This package is part of the Muster server. It is not a stable API.
package condition
