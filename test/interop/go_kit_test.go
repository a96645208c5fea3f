package interop

import (
	"testing"

	"github.com/go-kit/kit/sd"
	kitconsul "github.com/go-kit/kit/sd/consul"
	"github.com/go-kit/log"
	consul "github.com/hashicorp/consul/api"
)

func TestGoKitRegistersAndDiscovers(t *testing.T) {
	startDev(t)
	api := newClient(t, devAPI)
	client, logger := kitconsul.NewClient(api), log.NewNopLogger()
	register := func(id string, port int, tags ...string) *kitconsul.Registrar {
		registrar := kitconsul.NewRegistrar(client, &consul.AgentServiceRegistration{
			ID: id, Name: "web", Address: "127.0.0.1", Port: port, Tags: tags,
			Check: &consul.AgentServiceCheck{TTL: "10m", Status: consul.HealthPassing},
		}, log.NewLogfmtLogger(t.Output()))
		registrar.Register()
		return registrar
	}

	const passingOnly = true
	instancer := kitconsul.NewInstancer(client, logger, "web", []string{"v2"}, passingOnly)
	defer instancer.Stop()
	discovered := func() string {
		events := make(chan sd.Event, 16) // The first event has the current instances.
		instancer.Register(events)
		defer instancer.Deregister(events)
		event := <-events
		if event.Err != nil {
			return event.Err.Error()
		}
		return set(event.Instances)
	}
	await(t, "at the start", none, discovered)

	register("old", 8000, "v1")
	first := register("first", 8001, "v2")
	register("second", 8002, "v2")
	await(t, "after the registrations", "127.0.0.1:8001 127.0.0.1:8002", discovered)
	must(t, api.Agent().UpdateTTL("service:second", "", consul.HealthCritical))
	await(t, "after a failed check", "127.0.0.1:8001", discovered)
	first.Deregister()
	await(t, "after the deregistration", none, discovered)
}
