package consul

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/musterhq/muster/internal/registry/weight"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

// instance has the fields of an element of health/service that a copy needs.
type instance struct {
	Node    struct{ Node, Address string }
	Service struct {
		ID, Service, Kind, Address string
		Port                       int
		Tags                       []string
		Meta                       map[string]string
		Weights                    struct{ Passing int }
	}
	Checks []check // of the instance and of its node
}

// check is the result of a check. A maintenance is a critical check with the reason in its notes.
type check struct{ CheckID, Name, Status, Output, Notes string }

func (i *instance) owner() string { return i.Service.Meta[registrar.OwnerKey] }

// isApplication is false for sidecars and gateways.
func (i *instance) isApplication() bool { return i.Service.Kind == "" || i.Service.Kind == "typical" }

// mayFormLoop reports whether the instance is a copy whose original may be in a cluster of Muster.
// Copies of such copies could keep each other alive.
func (i *instance) mayFormLoop() bool {
	from := registrar.CopiedFrom(i.owner())
	return from == registrar.Consul || from == registrar.Cluster
}

// entry returns the copy of an instance. It has no checks, because Consul's agents run them.
func (i *instance) entry(owner string) registrar.Entry {
	service := i.Service
	copied, err := registrar.Prepare(owner, registry.Instance{
		Service:  service.Service,
		ID:       registrar.CopyID(owner, service.ID, i.Node.Node),
		Address:  cmp.Or(service.Address, i.Node.Address),
		Port:     service.Port,
		Tags:     slices.DeleteFunc(slices.Clone(service.Tags), func(tag string) bool { return tag == "" }),
		Metadata: service.Meta,
		Weight:   cmp.Or(service.Weights.Passing, weight.ConsulDefault), // Consul before 1.2.3 has none.
		Lease:    registrar.CopyLease(),
	})
	if service.Port == 0 {
		err = errors.New("instance has no port; set one in Consul")
	}
	origin := fmt.Sprintf("%s on node %s", service.ID, i.Node.Node)
	return registrar.Entry{Origin: origin, Instance: copied, Health: i.health(), Err: err}
}

// health returns the status that Consul's DNS gives an instance: a warning does not count.
func (i *instance) health() registry.Report {
	var failures []string
	for _, c := range i.Checks {
		if c.Status == "critical" || c.Status == "maintenance" {
			failures = append(failures, c.describe())
		}
	}
	if len(failures) == 0 {
		return registry.Report{Status: registry.Healthy}
	}
	return registry.Report{Status: registry.Unhealthy, Output: strings.Join(failures, "; ")}.Normalize()
}

func (c check) describe() string {
	text := cmp.Or(c.Name, c.CheckID) + " is critical in Consul"
	if detail := strings.TrimSpace(cmp.Or(c.Output, c.Notes)); detail != "" {
		text += ": " + detail
	}
	return text
}
