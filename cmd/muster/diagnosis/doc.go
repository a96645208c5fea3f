// Package diagnosis has the commands that find the cause of a problem: calls, why and doctor.
//
// This package is part of the command line. It is not a stable API.
package diagnosis
