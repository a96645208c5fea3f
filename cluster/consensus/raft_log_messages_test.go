package consensus

import (
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/internal/testutil/clustertest"
)

func TestRaftLogger(t *testing.T) {
	t.Parallel()
	logs := &clustertest.Logs{}
	log := RaftLogger(logs.Logger())
	log.Error("failed to take snapshot", "error", "no space")
	log.Warn("heartbeat timeout reached, starting election")
	log.Warn("something new")
	log.Info("entering follower state", "servers", hclog.Fmt("%d of %v", 2, []int{3}))
	for message, want := range map[string]string{
		"failed to take snapshot":   `level=ERROR msg="failed to take snapshot" part=raft error="no space"`,
		"heartbeat timeout reached": `level=DEBUG`, // is repeated
		"something new":             `level=WARN`,
		"entering follower state":   `level=DEBUG msg="entering follower state" part=raft servers="2 of [3]"`,
	} {
		if lines := logs.Lines(message); len(lines) != 1 || !strings.Contains(lines[0], want) {
			t.Errorf("%q is logged as %q, want %v", message, lines, want)
		}
	}
}

func TestRaftStillHasTheNormalMessages(t *testing.T) {
	t.Parallel()
	source := testutil.PackageSource(t, "github.com/hashicorp/raft")
	for _, start := range append([]string{lostQuorumMessage}, normalRaftMessages...) {
		if !strings.Contains(source, `"`+start) {
			t.Errorf("Raft has no message that begins with %q, want only its current messages in the list", start)
		}
	}
}
