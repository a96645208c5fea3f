// Package story turns the history into events: plain sentences about transitions that belong
// together. The dashboard, 'muster why' and 'muster doctor' all show these sentences. They are not
// stored, so their wording may change.
//
//   - tell.go: the list of events, its limit and its summary
//   - actions.go: what a transition means
//   - grouping.go: which transitions belong together
//   - instance_sentences.go, service_sentences.go: the sentence for a group
//   - incidents.go, failovers.go, machines.go, nodes.go: the events that are no such groups
//   - transitions.go: single transitions as the API shows them
//
// This package is part of the Muster server. It is not a stable API.
package story
