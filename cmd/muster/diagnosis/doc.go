// Package diagnosis implements the troubleshooting commands: calls, why and doctor.
//
// This package is part of the command line. It is not a stable API.
package diagnosis
