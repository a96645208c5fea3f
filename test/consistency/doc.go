// Package consistency checks what the clients of a cluster observed while a test injected faults.
//
//   - [History] records calls, and checks that they are linearizable: that one order of all calls explains all results
//     and agrees with the clock.
//   - [Versions] checks that all clients observed the same content of each version of a service.
//   - [Replica] applies the events of a watch, and checks that the watch never goes back.
//
// The package makes no calls, so it serves real clusters and simulated ones.
package consistency
