// Package timeline puts the records of the history into words. It is the only place that does, and it
// runs when the history is read. Nothing that it writes is stored or parsed, so the wording may
// change in any release. The API, the dashboard, 'muster why' and 'muster doctor' all show it.
//
// The package also combines records that belong together into events. It draws no conclusions: a
// crash, a release or a failover is only reported if a record says so.
//
//   - transitions.go: single records as the API shows them
//   - events.go: the list of events, its limit and its summary
//   - actions.go: what the transition of an instance means
//   - grouping.go, machines.go: which transitions belong together
//   - instance_messages.go, service_messages.go, rollouts.go, incidents.go: the messages
//
// This package is part of the Muster server. It is not a stable API.
package timeline
