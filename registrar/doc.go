// Package registrar registers instances on behalf of processes, files and other registries. It is
// an API client that reconciles the registry with a list of instances from a source, such as a
// file, a container engine or another registry. 'muster apply' calls [Owner.Compare] and [Write]
// once. In 'muster sync', a [Loop] calls them whenever the list changes.
//
// The following rules apply to every source. They are implemented by a pure function in plan.go
// that turns a list into a set of changes. Rules 3 and 4 are in ownership.go, and rule 7 is in
// refusal.go.
//
//  1. A source always provides a complete list. The list is compared with the registry itself, so
//     no state has to survive a restart.
//  2. An error is never treated as an empty list. Nothing is written before the first list arrives,
//     and only heartbeats are sent while the source is failing. Two syncs with the same owner and
//     source can therefore run side by side. The exception is a sync from another site, which
//     keeps using its last list; see [StaleError].
//  3. An owner modifies only instances whose [OwnerKey] metadata contains its name.
//  4. An application that registers itself takes precedence: an entry with the same service,
//     address and port is skipped. Files and containers also take precedence over copies from
//     another registry.
//  5. Registrations are written before deregistrations, and an unchanged list causes no writes.
//  6. Stopping the loop does not deregister anything.
//  7. A refused entry is not treated as removed. It is reported, and its existing instance stays
//     registered unchanged, so that a typo cannot cause an outage. That instance still tracks the
//     entry's health, and is deregistered when the entry leaves the list or moves to another
//     service, address or port.
package registrar
