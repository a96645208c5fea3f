package consul

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/musterhq/muster/api/fault"
	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// serviceRequest is what the agent's and the catalog's registration of an instance have in common.
type serviceRequest struct {
	ID                   string
	Tags                 []string
	Address              string
	Port                 int
	Meta                 map[string]string
	Weights              *weights
	Namespace, Partition string
	serviceDetails

	AI ignored // Consul's Go client has this field since its version 1.35.
}

// instance returns the instance of a service on a host, without checks.
// agent says whether the request has come through the agent's endpoints.
func (r *serviceRequest) instance(service string, host node.Host, agent bool) (registry.Instance, error) {
	w := weights{Passing: 1, Warning: 1}
	if r.Weights != nil {
		w = *r.Weights
	}
	if w.Passing <= 0 {
		return registry.Instance{}, badRequest("Invalid Weights: Passing must be greater than 0")
	}
	if r.Port != 0 && len(r.Ports) > 0 {
		return registry.Instance{}, badRequest("Validation failed: Port and Ports are mutually exclusive")
	}
	if err := checkNamespace(r.Namespace, r.Partition); err != nil {
		return registry.Instance{}, err
	}

	i := registry.Instance{
		Service:  service,
		Address:  cmp.Or(strings.Trim(r.Address, "[]"), host.Address),
		Port:     r.Port,
		Weight:   w.Passing,
		Tags:     r.Tags,
		Metadata: r.Meta,
		Consul: &registry.Consul{
			Host:          host.Key,
			ID:            cmp.Or(r.ID, service),
			Agent:         agent,
			Address:       r.Address,
			WarningWeight: w.Warning,
			Details:       encodeDetails(r.serviceDetails),
		},
	}
	if len(r.Ports) > 0 {
		// An instance has one port: the default port, or else the first one.
		n := slices.IndexFunc(r.Ports, func(p namedPort) bool { return p.Default })
		i.Port = r.Ports[max(n, 0)].Port
	}
	if r.Locality != nil {
		i.Zone = r.Locality.Zone
	}
	return i, nil
}

// usesConnect reports whether a registration asks for a part of Consul's service mesh.
func (r *serviceRequest) usesConnect() bool {
	return r.Kind != "" || r.Connect != connect{}
}

// edit changes the state, and responds as the agent's endpoints do.
func (c *call) edit(change func(*node.Edit) error) (Response, error) {
	return Response{Status: http.StatusOK}, c.node.Edit(c.request.Context(), c.caller, change)
}

func registerService(c *call) (Response, error) {
	var r struct {
		serviceRequest
		Name   string
		Check  checkRequest
		Checks []checkRequest
		Token  ignored
	}
	replace, err := c.flag("replace-existing-checks")
	if err != nil {
		return Response{}, err
	}
	if err := c.decode(&r); err != nil {
		return Response{}, err
	}
	switch {
	case r.Name == "":
		return Response{}, badRequest("Missing service name")
	case r.usesConnect():
		return Response{}, badRequest("%s; register the service without Kind and Connect", noConnect)
	}

	requests := append([]checkRequest{r.Check}, r.Checks...)
	requests = slices.DeleteFunc(requests, checkRequest.isEmpty)
	if len(requests) > registry.MaxChecks {
		return Response{}, badRequest("Invalid check: a service can have at most %d checks", registry.MaxChecks)
	}

	return c.edit(func(e *node.Edit) error {
		host := e.Hosts.OfCaller()
		i, err := r.instance(r.Name, host, true)
		if err != nil {
			return err
		}
		for n, request := range requests {
			id := "service:" + i.Consul.ID
			if len(requests) > 1 {
				id += ":" + strconv.Itoa(n+1)
			}
			if request.CheckID != "" {
				id = request.CheckID
			}
			if request.Name == "" {
				request.Name = "Service '" + r.Name + "' check"
			}

			check, err := request.check(c, id, &i, host)
			if err != nil {
				return err
			}
			i.Checks = append(i.Checks, check)
		}
		keepChecks := !replace
		return e.Register(i, keepChecks)
	})
}

// editInstance changes the instance that has the given ID on the caller's host.
func (c *call) editInstance(id string, change func(*node.Edit, *registry.Instance) error) (Response, error) {
	return c.edit(func(e *node.Edit) error {
		i, err := e.Hosts.AgentInstance(id)
		if err != nil {
			return err
		}
		if i == nil {
			return refuse(http.StatusNotFound,
				"Unknown service ID %q on host %s; use the catalog endpoints for instances on other hosts",
				id, e.Hosts.OfCaller().Name)
		}
		return change(e, i)
	})
}

func deregisterService(c *call) (Response, error) {
	return c.editInstance(c.argument, func(e *node.Edit, i *registry.Instance) error {
		e.Deregister(i)
		return nil
	})
}

// maintenance returns the maintenance that the parameters enable and reason describe.
func (c *call) maintenance() (m registry.Maintenance, err error) {
	if c.params.Get("enable") == "" {
		return m, badRequest("Missing value for enable")
	}
	m.Reason = asReason(cmp.Or(c.params.Get("reason"), "Maintenance mode is enabled, but no reason was provided"))
	m.Enabled, err = c.flag("enable")
	return m, err
}

// asReason shortens a text and replaces its control characters, so that Muster accepts it as the
// reason for a maintenance.
func asReason(text string) string {
	text = strings.ToValidUTF8(text[:min(len(text), registry.MaxReasonBytes)], "")
	return strings.Map(func(r rune) rune {
		if unicode.IsGraphic(r) {
			return r
		}
		return ' '
	}, text)
}

func setServiceMaintenance(c *call) (Response, error) {
	m, err := c.maintenance()
	if err != nil {
		return Response{}, err
	}
	return c.editInstance(c.argument, func(e *node.Edit, i *registry.Instance) error {
		e.SetMaintenance(i, m)
		return nil
	})
}

// registerCheck adds a check to an instance, or to the caller's host.
func registerCheck(c *call) (Response, error) {
	var r struct {
		checkRequest
		ID                          string
		Token, Namespace, Partition ignored
	}
	if err := c.decode(&r); err != nil {
		return Response{}, err
	}
	if r.Name == "" {
		return Response{}, badRequest("Missing check name")
	}

	id := cmp.Or(r.ID, r.CheckID, r.Name)
	add := func(e *node.Edit, i *registry.Instance) error {
		check, err := r.check(c, id, i, e.Hosts.Of(i))
		putCheck(e, i, check)
		return err
	}
	if r.ServiceID != "" {
		return c.editInstance(r.ServiceID, add)
	}
	return c.edit(func(e *node.Edit) error {
		return add(e, e.Record(e.Hosts.OfCaller()))
	})
}

func deregisterCheck(c *call) (Response, error) {
	if c.argument == consulhost.MaintenanceCheck {
		return deregisterMaintenanceCheck(c)
	}
	return c.edit(func(e *node.Edit) error {
		i, err := e.Hosts.AgentCheck(c.argument)
		if err != nil {
			return err
		}
		if i == nil {
			return c.unknownCheck()
		}
		e.RemoveCheck(e.Hosts.Of(i), c.argument)
		return nil
	})
}

func (c *call) unknownCheck() error {
	return refuse(http.StatusNotFound, "Unknown check ID %q on host %s", c.argument, c.caller.Address)
}

func reportAs(status registry.Status) func(*call) (Response, error) {
	return func(c *call) (Response, error) {
		return c.report(status, c.params.Get("note"))
	}
}

func updateCheck(c *call) (Response, error) {
	var r struct{ Status, Output string }
	if err := c.decode(&r); err != nil {
		return Response{}, err
	}
	status, ok := parseStatus(r.Status)
	if !ok {
		return Response{}, badRequest("Invalid check status: %.100q", r.Status)
	}
	return c.report(status, r.Output)
}

// report updates the TTL check in the path.
func (c *call) report(status registry.Status, output string) (Response, error) {
	report := registry.Report{Status: status, Output: output}
	err := c.node.ReportCheck(c.request.Context(), c.caller, c.argument, report)
	switch {
	case errors.Is(err, registry.ErrCheckNotFound):
		err = c.unknownCheck()
	case errors.Is(err, fault.ErrConflict):
		err = refuse(http.StatusInternalServerError, "CheckID %q does not have associated TTL", c.argument)
	}
	return Response{Status: http.StatusOK}, err
}
