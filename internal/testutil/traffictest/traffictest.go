// Package traffictest lets tests inspect the traffic reports that a caller would send to the
// registry.
package traffictest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/internal/lb/traffic"
	"github.com/musterhq/muster/lb"
)

// WantForRollout takes the next report of a source, and compares the tries that a rollout would count with a text such
// as "v1: 2 success, v2: 1 stalled". Like a rollout, it recognizes stalled tries by their latency.
func WantForRollout(t testing.TB, source lb.Source, want string) {
	t.Helper()
	var parts []string
	reports := traffic.CounterOf(source).TakeRolloutReports("caller")
	for _, r := range reports {
		for _, tries := range r.Tries {
			if tries.Policy == 0 || tries.Retry || tries.Pinned {
				continue
			}
			name := string(tries.Result)
			if slices.ContainsFunc(tries.Latencies, isStalled) {
				name = "stalled"
			}
			parts = append(parts, fmt.Sprintf("%s: %d %s", tries.Version, tries.Count, name))
		}
	}
	slices.Sort(parts)
	if got, err := strings.Join(parts, ", "), callreport.Validate(reports); got != want || err != nil {
		t.Errorf("reported %q for the rollout, want %q; error of the validation: %v", got, want, err)
	}
}

func isStalled(b api.LatencyBucket) bool { return time.Duration(b.UpTo) > callreport.StallTime }

func nameOf(tries api.TryReport) string {
	if tries.Stalled {
		return "stalled"
	}
	return string(tries.Result)
}

// Want takes the next report of a source, and compares it with a text such as "0 of 1 failed, 1 retries, 1 5xx, 1
// success, p1: status 503".
func Want(t testing.TB, source lb.Source, want string) {
	t.Helper()
	var parts []string
	reports := traffic.CounterOf(source).TakeReports("caller")
	for _, r := range reports {
		parts = append(parts, fmt.Sprintf("%d of %d failed", r.Failed, r.Count))
		if r.Retries > 0 {
			parts = append(parts, fmt.Sprintf("%d retries", r.Retries))
		}
		slices.SortFunc(r.Tries, func(a, b api.TryReport) int { return cmp.Compare(nameOf(a), nameOf(b)) })
		for _, tries := range r.Tries {
			parts = append(parts, fmt.Sprintf("%d %s", tries.Count, nameOf(tries)))
		}
		for _, i := range r.Instances {
			parts = append(parts, i.ID+": "+i.Cause)
		}
	}
	if got, err := strings.Join(parts, ", "), callreport.Validate(reports); got != want || err != nil {
		t.Errorf("reported %q, want %q; error of the validation: %v", got, want, err)
	}
}
