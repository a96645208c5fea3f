// Package diagnosis implements the troubleshooting commands 'muster calls', 'muster why' and
// 'muster doctor'.
//
// This package is part of the muster CLI. It is not a stable API.
package diagnosis
