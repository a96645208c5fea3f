// Package failover contains the short chaos test that `make test` runs. It requires no privileges
// and runs on Linux and macOS.
package failover

import (
	"testing"
	"time"

	"github.com/musterhq/muster/test/testcluster"
	"github.com/musterhq/muster/test/workload"
)

func TestMain(m *testing.M) { testcluster.RunTests(m) }

// Clients write to all three processes while the leader is killed with SIGKILL and restarted.
//
// Slow: it links the binary, and starts real processes.
func TestKilledLeaderLosesNoAcknowledgedWrite(t *testing.T) {
	c := testcluster.StartProcesses(t, 3)
	w := workload.StartWriters(t, c,
		workload.Options{Writers: 6, NewInstances: true, NoKeys: true, Pause: 10 * time.Millisecond})
	w.Await(100)
	leader := c.Leader()
	leader.Kill()
	w.Await(100)
	leader.Start()
	c.AwaitReady()
	w.Await(100)
	w.StopAndVerify()
	t.Logf("killed the leader %s; %s", leader.Name, w.Stats())
}
