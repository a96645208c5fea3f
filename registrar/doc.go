// Package registrar registers instances that do not register themselves. It reads a list of entries
// from a source, such as a file, a container engine or another registry, and uses the API to make
// the registry match that list. Each instance is marked with an owner, a name that identifies the
// files or the sync that registered it.
//
// 'muster apply' calls [Owner.Compare] and [Write] once. In 'muster sync', a [Loop] calls them
// whenever the list changes.
//
// The following rules apply to every source:
//
//  1. A source always provides a complete list. The list is compared with the registry itself, so
//     no state has to survive a restart.
//  2. An error is never treated as an empty list. Nothing is written before the first list arrives,
//     so two syncs with the same owner and source can run side by side. While the source is
//     failing, a sync sends only heartbeats, except that a sync from another site keeps using its
//     last list; see [StaleError].
//  3. An owner modifies only its own instances, which have its name in their [OwnerKey] metadata.
//  4. An application that registers itself takes precedence: an entry with the same service,
//     address and port is skipped. Files and containers also take precedence over instances
//     copied from another registry.
//  5. Registrations are written before deregistrations, and an unchanged list causes no writes.
//  6. Stopping the loop does not deregister anything.
//  7. If an entry is refused, for example because it is invalid, the error is reported and the
//     existing instance stays registered, so that a typo cannot cause an outage. Only the health of
//     that instance is still updated. It is deregistered when the entry leaves the list or moves to
//     another service, address or port.
//
// A pure function in plan.go applies these rules to turn a list into a set of changes. Rules 3 and
// 4 are in ownership.go, and rule 7 is in refusal.go.
package registrar
