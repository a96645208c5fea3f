package faults

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/store/diskspace"
	"github.com/musterhq/muster/test/patch"
	"github.com/musterhq/muster/test/testcluster"
	"github.com/musterhq/muster/test/workload"
)

// doctorFinds runs muster doctor with the address of one node. It returns an error unless exactly these checks fail.
// Each is given as "check" or "check node".
func doctorFinds(t *testing.T, p *testcluster.Process, want ...string) error {
	t.Helper()
	command := exec.CommandContext(t.Context(), testcluster.Binary(t), "doctor", "--addr", p.HTTP, "-o", "json")
	output, err := command.Output()
	var report struct {
		Results []struct{ Check, Status, Node, Message, Hint string }
	}
	if json.Unmarshal(output, &report) != nil {
		return fmt.Errorf("no report: %q, error %w", output, err)
	}
	var got []string
	for _, r := range report.Results {
		if r.Status == "failed" {
			got = append(got, strings.TrimSpace(r.Check+" "+r.Node))
			t.Logf("%s: %s. %s", r.Check, r.Message, r.Hint)
		}
	}
	if status := command.ProcessState.ExitCode(); !slices.Equal(got, want) || status != min(1, len(want)) {
		return fmt.Errorf("got the failures %q and exit status %d, want %q", got, status, want)
	}
	return nil
}

func waitForDoctor(t *testing.T, p *testcluster.Process, want ...string) {
	t.Helper()
	testutil.Eventually(t, time.Minute, func() error { return doctorFinds(t, p, want...) })
}

func longDoctorTest(t *testing.T) {
	t.Helper()
	if testutil.EnvNumber(t, "MUSTER_DOCTOR", 0) == 0 {
		t.Skip("NOT RUN: run scripts/long.sh doctor")
	}
}

func TestDoctorFindsDeadNode(t *testing.T) {
	c := testcluster.StartProcesses(t, 3)
	waitForDoctor(t, c.Nodes[0])
	leader := c.Leader()
	leader.Kill()
	waitForDoctor(t, c.Others(leader)[0], "reachability "+leader.Name)
}

func TestDoctorWorksWithoutLeader(t *testing.T) {
	longDoctorTest(t)
	c := testcluster.StartProcesses(t, 3)
	c.Nodes[1].Kill()
	c.Nodes[2].Pause()
	waitForDoctor(t, c.Nodes[0], "reachability n2", "reachability n3", "quorum")
	waitForDoctor(t,
		testcluster.StartProcess(t, "--bootstrap-expect", "3", "--join", testutil.FreeAddress(t)), "quorum")
}

func TestDoctorAcceptsBusyCluster(t *testing.T) {
	longDoctorTest(t)
	c := testcluster.StartProcesses(t, 3, frequentSnapshots...)
	workload.StartWriters(t, c, workload.Options{Writers: 32})
	for i := range 30 {
		if err := doctorFinds(t, c.Nodes[i%3]); err != nil {
			t.Error(err)
		}
	}
}

func TestDoctorFindsLagAndFullDisk(t *testing.T) {
	longDoctorTest(t)
	disk := testcluster.NewDisk(t, 128)
	data := []string{filepath.Join(t.TempDir(), "n1"), filepath.Join(t.TempDir(), "n2"), filepath.Join(disk.Path, "n3")}
	// A stalled node runs for a minute.
	c := testcluster.StartProcessesWithData(t, data, "--disk-reserve", "32MiB", "--raft-multiplier=6")

	free, _, err := diskspace.Measure(disk.Path)
	if err != nil {
		t.Fatal(err)
	}
	ballast := filepath.Join(disk.Path, "ballast")
	if err := os.WriteFile(ballast, make([]byte, free-20<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	waitForDoctor(t, c.Nodes[0], "health n3", "disk_space n3") // From here on, n3 is a follower.
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}

	disk.Stall()
	workload.StartWriters(t, c, workload.Options{Writers: 3})
	waitForDoctor(t, c.Nodes[0], "replication n3", "disk_sync n3")
	disk.Resume()
	waitForDoctor(t, c.Nodes[0])
}

func TestDoctorFindsClosedPorts(t *testing.T) {
	longDoctorTest(t)
	if !testcluster.InNamespace() {
		testutil.SkipUnavailable(t, "this machine does not allow network namespaces")
	}
	c := testcluster.StartInNamespaces(t, 3)
	leader := c.Leader()
	follower := c.Others(leader)[1]
	for _, protocol := range []string{"udp", "tcp"} {
		c.ClosePort(follower, protocol, 7302)
		waitForDoctor(t, leader, "gossip_port "+follower.Name)
		c.OpenPort(follower, protocol, 7302)
		waitForDoctor(t, leader)
	}
	c.ClosePort(follower, "tcp", 7301)
	workload.StartWriters(t, c.Processes, workload.Options{Writers: 3})
	waitForDoctor(t, leader, "replication "+follower.Name, "peer_port "+follower.Name)
}

func TestDoctorFindsTwoVersions(t *testing.T) {
	longDoctorTest(t)
	c := testcluster.StartProcesses(t, 3)
	c.Nodes[2].Kill()
	c.Nodes[2].SetOverlay(patch.WriteOverlay(t, "../..", []patch.SourceChange{
		{
			File: "cmd/muster/internal/nodeadmin/server_command.go",
			Old:  "c.Version = version",
			New:  `c.Version = "v1.1.0"`,
		},
	}))
	c.Nodes[2].Start()
	waitForDoctor(t, c.Nodes[0], "version")
}

func TestDoctorFindsWrongClock(t *testing.T) {
	longDoctorTest(t)
	c := testcluster.PrepareProcesses(t, 3, "--bootstrap-expect", "3")
	wrong := c.Nodes[0]
	wrong.SetOverlay(testcluster.ClockOverlay(t, "../.."))
	wrong.SetClock(testcluster.Clock{Offset: -5 * time.Second})
	for _, p := range c.Nodes {
		p.Start()
	}
	c.AwaitReady()
	waitForDoctor(t, wrong, "clock n1")
	wrong.SetClock(testcluster.Clock{})
	waitForDoctor(t, wrong)
}
