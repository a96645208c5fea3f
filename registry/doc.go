// Package registry defines service instances and keeps them in memory.
//
//   - An [Instance] is one running copy of a service. Its [Status] follows from its [Lease], from
//     each [Check] and from the last [Report]. A [Maintenance] takes it out of discovery.
//   - A [Query] or a [Filter] selects instances.
//   - A [Policy] has the settings for all calls to a service, and its [Access] rules.
//   - A [Registry] is a complete service registry for one process. Its watchers get a [Snapshot]
//     after a change. Package health runs its checks.
//
// Package client, the SDK for a Muster cluster, uses the same types and returns the same errors.
// The server applies the same rules as a Registry. It uses [Revision], [Instance.VerifyProcess],
// and the fields LeaseIndex and Superseded for that. They are exported only for the server, and may
// change in any release.
//
// This package does no I/O and starts no goroutine.
package registry
