package lease

import (
	"testing"
	"time"

	"github.com/musterhq/muster/cluster/rpc"
	"github.com/musterhq/muster/internal/registry/operation"
)

func (f *fixture) reportCrowd() {
	f.Helper()
	if _, err := (&Manager{lessor: f.lessor}).handleCrowd(f.Context(), rpc.None{}); err != nil {
		f.Fatal(err)
	}
}

func TestCrowdLeavesATTLBeforeAnExpiryAndADeregistration(t *testing.T) {
	f := newFixture(t)
	f.renew(outcomeRenewed)
	f.sleep(2 * time.Second)
	f.reportCrowd()
	f.apply(f.wantDue(crowdValidity + 3*time.Second))
	f.sleep(9 * time.Second)
	f.reportCrowd()
	f.wantDue(crowdValidity + 3*time.Second)
}

// Until the expiry is applied, the heartbeats of the instance fail.
func TestCrowdDoesNotDelayAnExpiryWithAnUnknownOutcome(t *testing.T) {
	f := newFixture(t)
	expiry := f.wantDue(3 * time.Second)
	f.reportCrowd()
	f.lessor.proposalDone(1, []operation.Operation{expiry}, false)
	f.wantDue(Tick)
}
