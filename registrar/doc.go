// Package registrar registers instances that do not register themselves. It reads a list of entries
// from a source, such as a file, a container engine or another registry. It then updates the
// registry to match that list.
//
// 'muster apply' does this once, by calling [Owner.Compare] and [Write]. 'muster sync' runs a
// [Loop] that repeats the update whenever the list changes. Each command labels the instances it
// registers with an owner name, stored in their metadata under [OwnerKey].
//
// The following rules apply to every source:
//
//  1. A source always provides a complete list. The list is compared with the registry itself, so
//     no state has to survive a restart.
//  2. An error is never treated as an empty list. While the source is failing, the loop sends
//     heartbeats but makes no changes, unless the error is a [StaleError]. The loop also writes
//     nothing until it has read the source once. Two loops with the same owner and source can
//     safely run side by side.
//  3. An owner modifies only its own instances.
//  4. If an application has registered itself, any entry with the same service, address and port is
//     skipped. Similarly, entries from files and containers take precedence over instances copied
//     from another registry.
//  5. Registrations are written before deregistrations, and an unchanged list causes no writes.
//  6. Stopping the loop does not deregister anything.
//  7. A typo must not cause an outage. If an edited entry is rejected, the error is reported. The
//     instance keeps its previous definition and still receives health updates. It is deregistered
//     only if the entry is removed or now has a different service, address or port.
//
// A pure function in plan.go applies these rules to turn a list into a set of changes. Rules 3 and
// 4 are in ownership.go, and rule 7 is in refusal.go.
package registrar
