package calls

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/callreport"
)

func TestOnlyRolloutsCountStalledTries(t *testing.T) {
	withReader(t, func(c *readerTest) {
		summary := func() api.CallList {
			return c.local.Calls(c.t.Context(), "", time.Minute, anyInstance)
		}
		stalled := api.TryReport{Version: "2", Result: api.ResultCanceled, Count: 3, Policy: 7, Stalled: true}
		for range 2 { // The service has other reports only the second time.
			want := summary()
			reportCalls(c.remote, 0, 0, stalled)
			if diff := cmp.Diff(want, summary()); diff != "" {
				c.t.Errorf("the summary has changed (-want +got):\n%s", diff)
			}
			if got := c.tries(); got["2 canceled"] != 3 {
				c.t.Errorf("got %+v, want 3 tries", got)
			}
			reportCalls(c.remote, 1, 0, api.TryReport{Version: "2", Result: api.ResultSuccess, Count: 1})
		}
	})
}

func TestReportWithoutCallsNeedsStalledTries(t *testing.T) {
	for _, stalled := range []bool{false, true} {
		tries := []api.TryReport{{Result: api.ResultCanceled, Count: 1, Stalled: stalled}}
		err := callreport.Validate([]api.CallReport{{From: "web", To: "payments", Period: second, Tries: tries}})
		if (err == nil) != stalled {
			t.Errorf("stalled is %t, and the error is %v", stalled, err)
		}
	}
}
