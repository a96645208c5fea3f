// Package callreport defines the rules for the traffic reports that clients send to nodes:
// reporting intervals, size limits, validation and latency buckets. Package internal/lb/traffic
// produces the reports, and package node/calls stores and merges them.
package callreport

import "time"

const (
	// Window is how long a node keeps a report.
	Window = 5 * time.Minute

	// RecentWindow is the time whose calls tell whether a service fails now.
	RecentWindow = time.Minute

	// ReportInterval is the time between two reports of a client, unless the node asks for a
	// shorter one.
	ReportInterval = time.Minute

	// MinReportInterval is the shortest interval that a node asks for.
	MinReportInterval = 5 * time.Second

	// MaxReports is how many reports a request may have.
	MaxReports = 1_000

	// MaxTryReports is how many combinations of version and result a report may have.
	MaxTryReports = 64

	// MaxInstances is how many instances a report or the summary of a service may name.
	MaxInstances = 5

	// MaxText is how many bytes a version or a cause may have.
	MaxText = 128

	// MinPeriod is the shortest time that a report may cover.
	MinPeriod = time.Second

	// OtherVersions stands for the versions that do not fit into a report or a summary.
	OtherVersions = "(other)"

	// Further limits of a report.
	maxBuckets        = 256
	maxCount   uint64 = 1e10
)
