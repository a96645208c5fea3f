// Package registrar registers instances that do not register themselves. It reads a list of entries
// from a source, such as a file, a container engine or another registry. It then updates the
// registry to match that list.
//
// 'muster apply' does this once, by calling [Owner.Compare] and [Write]. 'muster sync' runs a
// [Loop] that calls them whenever the list changes. Both commands run under an owner name, which
// they store in the [OwnerKey] metadata of every instance they register.
//
// The following rules apply to every source:
//
//  1. A source always provides a complete list. The list is compared with the registry itself, so
//     no state has to survive a restart.
//  2. An error is never treated as an empty list. While the source is failing, a sync sends
//     heartbeats but makes no changes. (A sync from another site is the exception; see
//     [StaleError].) Nothing is written before the first list arrives, so two syncs with the same
//     owner and source can run side by side.
//  3. An owner modifies only its own instances.
//  4. If an application has registered itself, any entry with the same service, address and port is
//     skipped. Similarly, entries from files and containers take precedence over instances copied
//     from another registry.
//  5. Registrations are written before deregistrations, and an unchanged list causes no writes.
//  6. Stopping the loop does not deregister anything.
//  7. A typo must not cause an outage. If an entry is invalid or is refused for another reason, the
//     error is reported and the existing instance stays registered. Only its health continues to be
//     updated. The instance is deregistered when the entry is removed, or when the entry's service,
//     address or port changes.
//
// A pure function in plan.go applies these rules to turn a list into a set of changes. Rules 3 and
// 4 are in ownership.go, and rule 7 is in refusal.go.
package registrar
