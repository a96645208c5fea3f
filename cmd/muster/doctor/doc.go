// Package doctor checks a cluster through the HTTP API of its nodes, for muster doctor. It first
// collects what each node reports (survey.go), and then compares the reports with limits and with
// each other. checks.go lists the checks, which are in the files *_checks.go.
//
// This package is part of the command line. It is not a stable API.
package doctor
