// Package doctor implements the cluster checks behind 'muster doctor'. It first collects a report
// from each node through the HTTP API (survey.go), and then compares the reports against thresholds
// and against each other. The checks are listed in checks.go and implemented in the *_checks.go
// files.
//
// This package is part of the muster CLI. It is not a stable API.
package doctor
