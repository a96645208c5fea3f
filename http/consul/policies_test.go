package consul_test

import "testing"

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
