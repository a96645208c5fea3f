package memlimit

import "testing"

// The limits decide which records all nodes evict, so they are those of version 0.1 for ever. See also
// fsm.TestFixedLogsHaveTheHashesOfTheFirstRelease.
func TestLimitsOfTheReplicatedStateAreFixed(t *testing.T) {
	for records, want := range map[Records][3]int{ // with 0, 1 and a million instances
		Transitions:    {5_242_880, 5_243_392, 56_442_880},
		Updates:        {1_048_576, 1_048_704, 13_848_576},
		FailedStarts:   {262_144, 262_144, 262_144},
		Rollouts:       {1_835_008, 1_835_008, 1_835_008},
		Incidents:      {1_572_864, 1_572_864, 1_572_864},
		Failovers:      {393_216, 393_216, 393_216},
		ClusterChanges: {131_072, 131_072, 131_072},
		Idempotency:    {12_582_912, 12_583_168, 38_182_912},
		Maintenances:   {2_097_152, 2_097_152, 2_097_152},
	} {
		if got := [3]int{records.Bytes(0), records.Bytes(1), records.Bytes(1_000_000)}; got != want {
			t.Errorf("the limits of the records %d are %d, want %d", records, got, want)
		}
	}
}
