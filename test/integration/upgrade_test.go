package integration

import (
	"fmt"
	"testing"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/patch"
	"github.com/musterhq/muster/test/testcluster"
)

// In both versions of the binary, health checks need the next command version. Only the newer one can read such
// commands, and checkpoints with their results.
var (
	olderVersion = []patch.SourceChange{{
		File: "fsm/write_command.go",
		Old:  "	return version\n",
		New: `	for _, op := range w.Operations {
		if _, ok := op.(operation.UpdateCheck); ok {
			return ` + fmt.Sprint(fsm.CommandVersion+1) + `
		}
	}
	return version
`,
	}}
	newerVersion = append([]patch.SourceChange{
		raiseVersion("fsm/command.go", "CommandVersion"), raiseVersion("store/checkpoint/format.go", "format"),
	}, olderVersion...)
)

func raiseVersion(file, constant string) patch.SourceChange {
	line := func(version int) string { return fmt.Sprintf("const %s = %d\n", constant, version) }
	return patch.SourceChange{File: file, Old: line(fsm.CommandVersion), New: line(fsm.CommandVersion + 1)}
}

func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	older, newer := patch.WriteOverlay(t, "../..", olderVersion), patch.WriteOverlay(t, "../..", newerVersion)
	c := testcluster.PrepareProcesses(t, 3, "--bootstrap-expect", "3")
	for _, p := range c.Nodes {
		p.SetOverlay(older)
		p.Start()
	}
	c.AwaitReady()
	checked := instance("payments", "p1")
	checked.Address, checked.Port = "127.0.0.1", testutil.FreePorts(t, 0) // Nothing listens there.
	checked.Checks = []registry.Check{{Type: "tcp", Interval: registry.Duration(time.Second), Fall: 1}}
	mustCall(t, c.Nodes[0].HTTP, apiclient.Register(checked))

	restart := func(p *testcluster.Process, version string) {
		t.Helper()
		if err := p.Stop(); err != nil {
			t.Errorf("%s: %v", p.Name, err)
		}
		p.SetOverlay(version)
		p.Start()
		c.AwaitReady()
		register(t, p.HTTP, "orders", p.Name)
	}
	restart(c.Nodes[0], newer)
	restart(c.Nodes[1], newer)
	restart(c.Nodes[0], older) // A downgrade is possible until all nodes are upgraded.
	restart(c.Nodes[0], newer)
	time.Sleep(5 * time.Second) // The nodes check the instance several times.
	if status := instanceStatus(t, c.Nodes[0].HTTP, "payments", "p1"); status != registry.Unknown {
		t.Fatalf("the status is %s although one node can't read it", status)
	}
	restart(c.Nodes[2], newer)
	waitForStatus(t, c.Nodes, "payments", "p1", registry.Unhealthy)
	testcluster.RequireSameState(t, c)

	if err := c.Nodes[2].Stop(); err != nil {
		t.Error(err)
	}
	c.Nodes[2].SetOverlay(older)
	c.Nodes[2].Start()
	if status := c.Nodes[2].AwaitExit(); status == 0 {
		t.Error("after the upgrade, the older version has exited without an error")
	}
}
