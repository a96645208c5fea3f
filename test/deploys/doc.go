// Package deploys simulates deploys in virtual time, and counts Muster's false claims about them.
//
// The simulation knows which versions are really broken and which processes really run. Each
// scenario combines a deploy loop, callers and faults at random. The nodes, their HTTP API, the SDK
// with its readiness and reports, the load balancer and the HTTP mesh are real. Raft is replaced by
// package memlog, and a TCP connection by the events that its caller would observe.
//
// These are the false claims:
//
//   - A version that fails every call becomes ready or accepted, although a baseline works and
//     callers use the service. Only a start during an outage is excused, unless an earlier process
//     of the version was held on that machine.
//   - A rejected version answers a call while an accepted one could, after the callers have had
//     time to learn of the verdict.
//   - An instance that no caller can discover is ready, although the registry is up.
//   - A running process loses its instance or its lease, even for a moment or while a crowd of
//     clients delays its heartbeats.
//   - A process that has died keeps its lease for longer than a TTL, beyond the documented delays
//     for an election, a restore and a crowd.
//   - A canary that fails every call has no cap, or a start is extended forever.
//   - A service that has no working process is called working, or one that has died is not called
//     down or degraded, after the delays of docs/reference/conditions.md.
//   - A service that works is called down after those delays, or is not called working although
//     none of its instances is lost.
//
// Half of the scenarios end with a disaster that takes the whole service down, and its recovery.
//
// Two limits from docs/reference/rollouts.md apply. Reports are never lost for a whole rollout, and
// a restore finds the live verdicts.
package deploys
