// Package demo implements 'muster demo'. It has three parts:
//
//   - [Cluster] runs server processes, which the user can kill to simulate failures.
//   - [Samples] runs sample services that call each other through the SDK.
//   - [RunLive] runs the interactive terminal UI that controls both.
//
// This package is part of the muster CLI. It is not a stable API.
package demo
