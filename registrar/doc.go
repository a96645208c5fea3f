// Package registrar registers what does not register itself. It makes the registry match a list of
// instances from a source, such as a file, a container engine or another registry, and is a client
// of the API. muster apply calls [Owner.Compare] and [Write] once. For muster sync, a [Loop] calls
// them after each change of the list.
//
// The rules are the same for all sources. In plan.go, a pure function turns a list into changes
// that follow them. Rules 3 and 4 are in ownership.go, and rule 7 is in refusal.go.
//
//  1. A source gives complete lists. The comparison is always with the registry, so a restart needs
//     no state.
//  2. An error is not an empty list. Nothing is written before the first list, and only heartbeats
//     while the source fails. So two syncs with the same owner and source can run side by side.
//     Only the sync from another site goes on with its last list; see [StaleError].
//  3. An owner changes only the instances that have its name in the metadata [OwnerKey].
//  4. An application that registers itself wins: an entry with its service, address and port is
//     skipped. A copy from another registry also gives way to files and containers.
//  5. Registrations come before deregistrations, and an unchanged list writes nothing.
//  6. The end of the loop deregisters nothing.
//  7. A refused entry has not gone. It is reported, and the instance that it already has stays
//     registered as it was, so that a typing error causes no outage. That instance still follows
//     the entry's health, and is deregistered when the entry leaves the list or has moved to
//     another service, address or port.
package registrar
