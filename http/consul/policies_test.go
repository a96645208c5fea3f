package consul_test

import (
	"testing"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/registry"
)

func TestShareOfZeroIsAMaintenance(t *testing.T) {
	withCluster(t, func(cl cluster) {
		c := cl.from("10.0.0.1")
		c.register(`{"Name": "web", "ID": "old", "Meta": {"version": "1"}}`)
		c.register(`{"Name": "web", "ID": "new", "Meta": {"version": "2"}}`)
		service, all := c.block("health/service/web?stale"), c.block("health/state/any?stale")
		c.put("policies/web", `{"split": {"2": 0}}`)
		service.wantWoken("_service_maintenance:new")
		all.wantWoken("_service_maintenance:new")
		c.wantValues("health/service/web?passing", "Service.ID", "old")
		c.want(200, "passing", "GET", "agent/health/service/id/new", "") // Otherwise a scheduler would replace it.

		c.put("agent/service/deregister/old", "")
		c.wantHealthy("web", 1)
	})
}

func TestCanaryIsListedFromItsSecondStepUntilItIsRejected(t *testing.T) {
	withCluster(t, func(cl cluster) {
		const passing = "health/service/web?passing"
		c := cl.from("10.0.0.1")
		c.register(`{"Name": "web", "ID": "old", "Meta": {"version": "1"}}`)
		c.put("policies/web", `{"auto_rollout": "1h"}`)
		c.register(`{"Name": "web", "ID": "new", "Meta": {"version": "2"}}`)
		id := indexOf(c.send("GET", passing, ""))
		c.wantValues(passing, "Service.ID", "old")
		c.want(200, "first step of a rollout", "GET", "health/service/web", "")
		c.want(200, "passing", "GET", "agent/health/service/id/new", "") // Otherwise a scheduler would replace it.

		service, all := c.block(passing), c.block("health/state/any?stale")
		cl.propose(fsm.DecideRollout{Service: "web", ID: id, State: registry.RolloutRunning})
		service.wantWoken(`"new"`)
		all.wantWoken("")
		c.wantValues(passing, "Service.ID", "new old")

		service = c.block("health/service/web?stale")
		c.want(200, "", "POST", "rollouts/web/abort", `{"version": "2"}`)
		service.wantWoken("version was rolled back")
		c.wantValues(passing, "Service.ID", "old")

		c.put("agent/service/deregister/old", "")
		c.wantValues(passing, "Service.ID", "new")
	})
}

func TestStaleEntriesAndInvalidVersionsAreNotPassing(t *testing.T) {
	withCluster(t, func(cl cluster) {
		c := cl.from("10.0.0.1")
		c.register(`{"Name": "web", "ID": "old", "Port": 1, "Meta": {"version": "1"}}`)
		c.register(`{"Name": "web", "ID": "stale", "Port": 2, "Meta": {"version": "1"}}`)
		c.put("policies/web", `{"auto_rollout": "1h"}`)
		c.register(`{"Name": "web", "ID": "new", "Port": 2, "Meta": {"version": "2"}}`)
		c.register(`{"Name": "web", "ID": "empty", "Port": 3, "Meta": {"version": ""}}`)
		c.wantValues("health/service/web?passing", "Service.ID", "old")
		c.want(200, "the same address and port", "GET", "health/service/web", "")
		c.want(200, "this version is empty", "GET", "health/service/web", "")
	})
}
