// Package registrar registers instances that do not register themselves. It reads a list of entries
// from a source, such as a file, a container engine or another registry. Each entry describes one
// instance. The package then updates the registry to match the list.
//
// 'muster apply' does this once, by calling [Owner.Compare] and [Write]. 'muster sync' runs a
// [Loop] that repeats the update whenever the list changes. Each command labels the instances it
// registers with an owner name, stored in their metadata under [OwnerKey].
//
// The following rules apply to every source:
//
//  1. A source always provides a complete list. The list is compared with the registry itself, so
//     no state has to survive a restart. Two loops with the same owner and source can safely run
//     side by side.
//  2. An error is never treated as an empty list. The loop writes nothing until it has received its
//     first list. If the source fails later, the loop keeps renewing the leases of its instances
//     but makes no changes. A [StaleError] does allow changes: the source returns an outdated or
//     incomplete list along with the error, and the loop applies that list.
//  3. An owner modifies only its own instances.
//  4. If instances have the same service, address and port, the order of precedence is:
//     self-registered instances, then entries from files and containers, then copies from another
//     registry. An entry with lower precedence is skipped.
//  5. Registrations are written before deregistrations, and an unchanged list causes no writes.
//  6. Stopping the loop does not deregister anything.
//  7. A typo must not cause an outage. If an edit makes an entry invalid, the error is reported. The
//     instance keeps its previous definition and still receives health updates, unless the edit
//     changed its service, ID, address or port.
//
// A pure function in plan.go applies these rules to turn a list into a set of changes. Rules 3 and
// 4 are in ownership.go, and rule 7 is in refusal.go.
package registrar
