// Package traffictest shows tests what a caller would report to the registry.
package traffictest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
	"github.com/musterhq/muster/lb"
)

// Want takes the next report of a source, and compares it with a text such as "0 of 1 failed, 1 retries, 1 5xx, 1
// success, p1: status 503".
func Want(t testing.TB, source lb.Source, want string) {
	t.Helper()
	var parts []string
	reports := source.CallCounter().TakeReports("caller")
	for _, r := range reports {
		parts = append(parts, fmt.Sprintf("%d of %d failed", r.Failed, r.Count))
		if r.Retries > 0 {
			parts = append(parts, fmt.Sprintf("%d retries", r.Retries))
		}
		slices.SortFunc(r.Tries, func(a, b api.TryReport) int { return cmp.Compare(a.Result, b.Result) })
		for _, tries := range r.Tries {
			parts = append(parts, fmt.Sprintf("%d %s", tries.Count, tries.Result))
		}
		for _, i := range r.Instances {
			parts = append(parts, i.ID+": "+i.Cause)
		}
	}
	if got, err := strings.Join(parts, ", "), callreport.Validate(reports); got != want || err != nil {
		t.Errorf("reported %q, want %q; error of the validation: %v", got, want, err)
	}
}
