package diskspace

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/store/diskclaim"
)

func TestBudgetLeavesRoomForTheLogAndTheNextSnapshot(t *testing.T) {
	const floor = 32 << 20
	request := diskclaim.Claim{Urgency: diskclaim.UrgentRequest, Added: 100}
	decision := diskclaim.Claim{Urgency: diskclaim.UrgentDecision, Added: 100}
	copying := func(state uint64) diskclaim.Claim {
		return diskclaim.Claim{Urgency: diskclaim.UrgentDecision, Copied: 900, State: state}
	}
	for name, test := range map[string]struct {
		claim    diskclaim.Claim
		snapshot int64
		free     uint64
		want     bool
	}{
		"not urgent":               {diskclaim.Claim{}, 0, 7 * floor, false},
		"request":                  {request, 0, 2*floor + 100, true},
		"request at its limit":     {request, 0, 2*floor + 99, false},
		"decision":                 {decision, 0, floor + 100, true},
		"decision at the floor":    {decision, 0, floor + 99, false},
		"room for the snapshot":    {decision, 10, floor + 115, true},
		"no room for the snapshot": {decision, 10, floor + 114, false},
		"huge snapshot":            {decision, 1 << 30, floor + 200, true},
		"half for a huge snapshot": {decision, 1 << 30, floor + 199, false},
		"copies of a small state":  {copying(100), 0, floor + 100, true},
		"copies of a large state":  {copying(999), 0, floor + 100, false},
	} {
		disks := []Usage{{Free: 1 << 40}, {Free: test.free, Reserve: defaultReserve}}
		if got := new(Budget).Grant(test.claim, test.snapshot, disks); got != test.want {
			t.Errorf("%s: granted: %t, want %t", name, got, test.want)
		}
	}
}

func TestLoopingClientUsesNeitherTheFloorNorTheRoomForDecisions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const writeBytes, delaySeconds = 10 << 10, 33
		disk := Usage{Free: 200 << 20, Reserve: defaultReserve}
		request := diskclaim.Claim{Urgency: diskclaim.UrgentRequest, Added: writeBytes}
		var budget Budget
		var unmeasured [delaySeconds]uint64 // what the writes of each second have used
		for second := range 600 {
			slot := second % delaySeconds
			disk.Free -= unmeasured[slot]
			unmeasured[slot] = 0
			for range 1000 {
				if budget.Grant(request, 0, []Usage{disk}) {
					unmeasured[slot] += writeBytes
				}
			}
			if !budget.Grant(diskclaim.Claim{Urgency: diskclaim.UrgentDecision}, 0, []Usage{disk}) {
				t.Fatalf("a decision is refused after %d s, want that it is granted", second)
			}
			time.Sleep(time.Second)
		}
		if want := 2 * disk.Floor(); disk.Free < want || disk.Free > want+writeBytes {
			t.Errorf("%d bytes are free, want just over %d", disk.Free, want)
		}
	})
}

func TestServicesThatWriteInALoopLeaveRoomForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Budget
		disks := []Usage{{Free: 12 << 20, Reserve: 24 << 20}}
		request := func(service string) bool {
			claim := diskclaim.Claim{Urgency: diskclaim.UrgentRequest, Service: service, Added: 2 << 10}
			return b.Grant(claim, 0, disks)
		}
		for second := range 120 {
			for n := range 10_000 {
				request(fmt.Sprint("loop-", n%5))
			}
			if !request("quiet") {
				t.Fatalf("a request of another service is refused after %d s", second)
			}
			time.Sleep(time.Second)
		}
	})
}
