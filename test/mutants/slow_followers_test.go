package mutants

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/patch"
)

// slowFollowers makes followers apply entries 50 to 250 ms after the leader has appended them. That is not a bug: it
// also happens on a busy machine, but too rarely to find the tests that can't handle it.
var slowFollowers = []patch.SourceChange{
	{File: "cluster/member.go",
		Old: "m.Node = consensus.New(", New: "c.Raft.Machine = slowMachine{c.Raft.Machine, m}; m.Node = consensus.New(",
	},
	{File: "cluster/slow_machine.go", New: `package cluster

import (
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"

	"github.com/musterhq/muster/cluster/consensus"
)

type slowMachine struct {
	consensus.StateMachine
	member *Member
}

func (s slowMachine) ApplyBatch(entries []*raft.Log) []any {
	if s.member.ReadyTerm() == 0 {
		delay := 50*time.Millisecond + rand.N(200*time.Millisecond)
		time.Sleep(time.Until(entries[0].AppendedAt.Add(delay)))
	}
	return s.StateMachine.ApplyBatch(entries)
}
`},
}

// A test that fails here probably expects a write in a plain read at a follower. It must send min_index, or call
// testcluster.AwaitWrites.
func TestOtherTestsPassWithSlowFollowers(t *testing.T) {
	overlay := patch.WriteOverlay(t, root, slowFollowers) // also checks that the change matches the source
	if testutil.EnvNumber(t, "MUSTER_SLOW_FOLLOWERS", 0) == 0 {
		t.Skip("NOT RUN: run scripts/long.sh slow-followers")
	}
	for _, module := range []string{".", "test"} {
		command := exec.CommandContext(t.Context(), "sh", "-c",
			"go test -count=1 -vet=off $(go list ./... | grep -v /mutants)")
		command.Dir = filepath.Join(root, module)
		command.Env = append(os.Environ(), overlayVariable(overlay))
		command.Stdout, command.Stderr = t.Output(), t.Output()
		if err := command.Run(); err != nil {
			t.Errorf("the tests of the module in %q: %v, want that they pass", module, err)
		}
	}
}
