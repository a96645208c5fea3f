package consul_test

import (
	"testing"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
)

func TestLoadBalancersSeeScaledWeightsAndRegistrarsStoredOnes(t *testing.T) {
	withCluster(t, func(c cluster) {
		app := c.from("127.0.0.7")
		app.register(`{"Name": "web", "Port": 80}`)
		native := registry.Instance{Service: "web", Address: "127.0.0.8", Port: 80}
		c.propose(fsm.Write{Operations: []operation.Operation{operation.Register{Instance: native.Normalize()}}})

		app.wantValues("health/service/web", "Service.Weights.Passing", "100 100")
		app.wantValues("catalog/service/web", "ServiceWeights.Warning", "100 100")
		app.wantValues("agent/service/web", "Weights.Passing", "1")
		app.forBothAPIs().wantValues("services/web", "instances.weight", "100 1")
		app.forBothAPIs().want(200, `"consul_api":true`, "GET", "services/web", "")
	})
}
