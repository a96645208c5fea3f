package node_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/registry"
)

func allowing(caller string) fsm.PolicyChange {
	return fsm.PolicyChange{Policy: registry.Policy{Service: "web", Access: &registry.Access{Allow: []string{caller}}}}
}

func TestFollowerThatIsBehindComparesWithTheCurrentAccessRules(t *testing.T) {
	for sent, want := range map[string]error{"old": api.ErrForbidden, "new": nil} {
		synctest.Test(t, func(t *testing.T) {
			c := newSecureCluster(t)
			caller := callerAt(t, c.follower, c.newToken(t, "ci"))
			if _, err := c.leader.Propose(t.Context(), allowing("old")); err != nil {
				t.Fatal(err)
			}
			c.follower.Pause()
			if _, err := c.leader.Propose(t.Context(), allowing("new")); err != nil {
				t.Fatal(err)
			}
			time.AfterFunc(100*time.Millisecond, c.follower.Resume)
			defer time.Sleep(time.Second)

			_, _, err := c.follower.Node.ChangePolicy(t.Context(), caller, allowing(sent), 0)
			if !errors.Is(err, want) {
				t.Errorf("sending the %s rules: got %v, want %v", sent, err, want)
			}
		})
	}
}

func TestAccessRulesAreIgnoredUntilAnUpgradeIsComplete(t *testing.T) {
	c := newSecureCluster(t)
	c.SetCommandVersion(1)
	caller := callerAt(t, c.leader, c.newToken(t, "ci"))
	response, _, err := c.leader.Node.ChangePolicy(t.Context(), caller, allowing("shop"), 0)
	if err != nil || response.Access != nil {
		t.Errorf("got the rules %q and the error %v, want neither", response.Access, err)
	}
}
