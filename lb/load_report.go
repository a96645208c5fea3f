package lb

import (
	"cmp"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// LoadHeader is the response header with the load report of a server.
const LoadHeader = "endpoint-load-metrics"

// Load is the load that a server reports with its responses, in the format of ORCA (Open Request Cost Aggregation).
// Fields that are 0 are unknown.
type Load struct {
	InFlight    float64       // requests in flight, including the one that the report belongs to
	Latency     time.Duration // the expected latency of a new request
	Utilization float64       // of the application's scarcest resource; above 1 if overloaded
	CPU         float64       // utilization of the available CPUs; above 1 if overloaded
}

// maxReportedLatency limits latencies in reports, so that they fit into a time.Duration.
const maxReportedLatency = time.Hour

// The fields of the ORCA text format. ORCA has no fields for requests in flight and latency, so they are named metrics.
// The latency is in seconds.
const (
	orcaTextFormat  = "TEXT"
	orcaInFlight    = "named_metrics.in_flight"
	orcaLatency     = "named_metrics.latency"
	orcaUtilization = "application_utilization"
	orcaCPU         = "cpu_utilization"
)

// String returns the load in the ORCA text format for [LoadHeader], such as "TEXT cpu_utilization=0.3". It returns an
// empty string for the zero Load.
func (l Load) String() string {
	var fields []string
	add := func(name string, value float64) {
		if value != 0 {
			fields = append(fields, name+"="+strconv.FormatFloat(value, 'g', -1, 64))
		}
	}
	add(orcaUtilization, l.Utilization)
	add(orcaCPU, l.CPU)
	add(orcaInFlight, l.InFlight)
	add(orcaLatency, l.Latency.Seconds())
	if len(fields) == 0 {
		return ""
	}
	return orcaTextFormat + " " + strings.Join(fields, ", ")
}

// ParseLoad parses a load report in the ORCA text format and ignores unknown fields. Numbers that are negative or not
// finite, and the JSON and binary formats of ORCA, return an error that matches [ErrInvalid].
func ParseLoad(header string) (Load, error) {
	format, text, _ := strings.Cut(strings.TrimSpace(header), " ")
	if format == "" {
		return Load{}, nil
	}
	if format != orcaTextFormat {
		return Load{}, fmt.Errorf("%w: load report: unsupported format %q", ErrInvalid, format)
	}
	var l Load
	for field := range strings.SplitSeq(text, ",") {
		name, number, ok := strings.Cut(field, "=")
		if !ok { // The first version of Envoy used colons.
			name, number, ok = strings.Cut(field, ":")
		}
		if !ok {
			return Load{}, fmt.Errorf("%w: load report: %q is not of the form name=number", ErrInvalid, field)
		}
		name, number = strings.TrimSpace(name), strings.TrimSpace(number)
		value, err := strconv.ParseFloat(number, 64)
		if err != nil || !(value >= 0) || math.IsInf(value, 0) {
			return Load{}, fmt.Errorf("%w: load report: %s is %q, not a finite positive number", ErrInvalid, name, number)
		}
		switch name {
		case orcaInFlight:
			l.InFlight = value
		case orcaLatency:
			l.Latency = time.Duration(min(value, maxReportedLatency.Seconds()) * float64(time.Second))
		case orcaUtilization:
			l.Utilization = value
		case orcaCPU:
			l.CPU = value
		}
	}
	return l, nil
}

// requests returns the number of requests in flight. If the server reported only its utilization, requests returns the
// average number in a queue with one worker at this utilization.
func (l *Load) requests() float64 {
	if l.InFlight > 0 {
		return min(l.InFlight, math.MaxInt32)
	}
	utilization := min(cmp.Or(max(0, l.Utilization), max(0, l.CPU)), 0.95)
	return 1 + utilization/(1-utilization)
}

// loadReport is the part of a [Load] that strategies use. It fits into one word.
type loadReport struct {
	remote  float32 // requests in flight from other clients
	latency float32 // seconds; 0 if unknown
}

func (e *endpoint) setReport(now time.Duration, l *Load) {
	own, _ := e.inFlight.load(false)
	own++ // The call that has just completed was in flight, too.
	remote := float32(max(0, max(1, l.requests())-float64(own)))
	latency := float32(max(0, l.Latency.Seconds()))
	e.reportBits.Store(uint64(math.Float32bits(remote))<<32 | uint64(math.Float32bits(latency)))
	e.reportedAt.Store(max(1, int64(now)))
}

// report returns the last load report, if it is not older than maxAge.
func (e *endpoint) report(now, maxAge time.Duration) (r loadReport, ok bool) {
	at := e.reportedAt.Load()
	if at == 0 || now-time.Duration(at) > maxAge {
		return loadReport{}, false
	}
	word := e.reportBits.Load()
	return loadReport{remote: math.Float32frombits(uint32(word >> 32)), latency: math.Float32frombits(uint32(word))}, true
}
