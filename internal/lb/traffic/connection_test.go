package traffic

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/registry"
)

func TestSilentConnectionIsReportedOnceAfterFiveSeconds(t *testing.T) {
	for hasEnded, wantFailed := range map[bool]uint64{false: 0, true: 1} {
		synctest.Test(t, func(t *testing.T) {
			var c Counter
			try := Try{Instance: &registry.Instance{ID: "p1"}, Latency: NotMeasured}
			conn := c.StartConnection("payments", try, func() bool { return hasEnded })
			time.Sleep(5*time.Second - time.Millisecond)
			if got := c.TakeReports("web"); got != nil {
				t.Errorf("got %+v, want no report yet", got)
			}
			time.Sleep(2 * time.Millisecond)
			conn.Read(0, io.EOF)
			conn.Closing()
			if got := c.TakeReports("web"); len(got) != 1 || got[0].Count != 1 || got[0].Failed != wantFailed {
				t.Errorf("got %+v, want one call and %d failures", got, wantFailed)
			}
		})
	}
}
