package membership

import (
	"strings"
	"testing"

	"github.com/musterhq/muster/cluster/peer"
)

func TestMissingVotersAreExplained(t *testing.T) {
	t.Parallel()
	node := func(name string, expect int) peer.Info {
		return peer.Info{Name: name, BootstrapExpect: expect}
	}
	voters := []peer.Info{node("n2", 3), node("n1", 3)}
	text := missingVoters(3, voters, append(voters, node("n4", 5))).Error()
	for _, want := range []string{"2 of 3 expected voters (n1, n2)", `"n4" has bootstrap-expect set to 5`} {
		if !strings.Contains(text, want) {
			t.Errorf("%q does not contain %q", text, want)
		}
	}
}
