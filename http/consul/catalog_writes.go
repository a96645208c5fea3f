package consul

import (
	"cmp"
	"errors"
	"net/http"
	"regexp"
	"strings"

	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// maxChecksPerRequest limits the checks in one catalog/register, which has checks of both a host
// and an instance.
const maxChecksPerRequest = 2 * registry.MaxChecks

// catalogRequest is the body of catalog/register. It describes a host that would have no agent in
// Consul, such as a hosted database. It may also have one instance on the host, and checks.
type catalogRequest struct {
	nodeDetails
	scope
	Address        string
	NodeMeta       map[string]string
	SkipNodeUpdate bool
	Service        *struct {
		serviceRequest
		Service string

		PeerName, CreateIndex, ModifyIndex ignored
	}
	Check  *catalogCheck
	Checks []*catalogCheck

	Token, PeerName, CreateIndex, ModifyIndex ignored
}

// scope says where a request applies.
type scope struct{ Datacenter, Namespace, Partition string }

// catalogCheck is a check that nobody runs and that has no TTL.
// A client changes its status by registering it again.
type catalogCheck struct {
	Node, CheckID, Name, Status, Notes, Output, ServiceID string
	checkDetails

	ServiceName, ServiceTags, Interval, Timeout, ExposedPort ignored
	Namespace, Partition, PeerName, CreateIndex, ModifyIndex ignored
}

// editCatalog changes the state, and responds as the catalog's endpoints do.
// In Consul, these endpoints respond to an invalid request with the status 500.
func (c *call) editCatalog(hostName string, s scope, change func(*node.Edit, node.Host) error) (Response, error) {
	_, err := c.edit(func(e *node.Edit) error {
		if err := c.checkDatacenter(s.Datacenter); err != nil {
			return err
		}
		if err := checkNamespace(s.Namespace, s.Partition); err != nil {
			return err
		}
		if hostName == "" {
			return badRequest("Must provide node")
		}
		return change(e, e.Hosts.Named(hostName))
	})

	_, refused := errors.AsType[*refusal](err)
	if refused || errors.Is(err, registry.ErrInvalid) {
		err = refuse(http.StatusInternalServerError, "%v", err)
	}
	return jsonResponse([]byte("true")), err
}

func registerInCatalog(c *call) (Response, error) {
	var r catalogRequest
	if err := c.decode(&r); err != nil {
		return Response{}, err
	}
	return c.editCatalog(r.Node, r.scope, func(e *node.Edit, host node.Host) error {
		host, err := r.registerHost(e, host)
		if err != nil {
			return err
		}
		if err := r.registerInstance(e, host); err != nil {
			return err
		}

		if len(r.Checks) > maxChecksPerRequest {
			return badRequest("too many checks: the limit is %d per node or service", registry.MaxChecks)
		}
		for _, check := range append([]*catalogCheck{r.Check}, r.Checks...) {
			if err := check.addTo(e, host, r.Node); err != nil {
				return err
			}
		}
		return nil
	})
}

var uuid = regexp.MustCompile(`^(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// registerHost creates or updates the record of the host.
func (r *catalogRequest) registerHost(e *node.Edit, host node.Host) (node.Host, error) {
	// A host that is only a name can be visible because of its maintenance. It does not count as
	// existing then, because its instances need a record.
	_, visible := e.Hosts.Visible(host)
	isVisibleMachine := visible && host.IsMachine()
	exists := host.Record != nil || isVisibleMachine
	switch {
	case r.ID != "" && !uuid.MatchString(r.ID):
		return host, badRequest("Bad node ID: %.100q is not a UUID", r.ID)
	case r.SkipNodeUpdate && exists:
		return host, nil
	case r.Address == "" && !r.SkipNodeUpdate:
		return host, badRequest("Must provide address if SkipNodeUpdate is not set")
	}

	// With SkipNodeUpdate, an instance may be registered before its host has an address. Consul
	// then shows no address for the host. Muster uses the name of the host as its address.
	return e.SetRecord(host, cmp.Or(r.Address, host.Key), r.NodeMeta, encodeDetails(r.nodeDetails))
}

// registerInstance registers the instance in the request, if there is one.
// The instance keeps its checks.
func (r *catalogRequest) registerInstance(e *node.Edit, host node.Host) error {
	s := r.Service
	if s == nil {
		return nil
	}
	if s.Service == "" {
		return badRequest("Must provide service name (Service.Service)")
	}
	if s.Weights != nil && *s.Weights == (weights{}) {
		s.Weights = nil // Consul's Go client sends the field even if the application has not set it.
	}

	i, err := s.instance(s.Service, host, false)
	if err != nil {
		return err
	}
	const keepChecks = true
	return e.Register(i, keepChecks)
}

// addTo adds a check, which may be nil, to a host or one of its instances.
func (r *catalogCheck) addTo(e *node.Edit, host node.Host, hostName string) error {
	if r == nil {
		return nil
	}
	id := cmp.Or(r.CheckID, r.Name)
	status, known := parseStatus(cmp.Or(r.Status, critical))
	switch {
	case id == "":
		return badRequest("Must provide a CheckID or Name for each check")
	case !known:
		return badRequest("Invalid status %.100q for check %q", r.Status, id)
	case r.Node != "" && !strings.EqualFold(r.Node, hostName):
		return badRequest("Node %q for check %q doesn't match register request node %q", r.Node, id, hostName)
	}

	var owner *registry.Instance
	if r.ServiceID == "" {
		owner = e.Record(host)
	} else {
		owner = e.Instance(host, r.ServiceID)
		if owner == nil {
			return badRequest("Unknown service ID %q for check ID %q", r.ServiceID, id)
		}
	}

	details := r.checkDetails
	if details.Type == "" {
		details.Type = details.Definition.checkType()
	}
	putCheck(e, owner, registry.Check{
		Name:   id,
		Type:   registry.CheckTTL,
		Status: status,
		Output: r.Output,
		Consul: &registry.ConsulCheck{Name: r.Name, Notes: r.Notes, Details: encodeDetails(details)},
	})
	return nil
}

func (d *definition) checkType() string {
	switch {
	case d.HTTP != "":
		return "http"
	case d.TCP != "":
		return "tcp"
	case d.GRPC != "":
		return "grpc"
	default:
		return ""
	}
}

// deregisterFromCatalog removes the instance that the request names, or else the check, or else the
// whole host. It succeeds even if there is nothing to remove.
func deregisterFromCatalog(c *call) (Response, error) {
	var r struct {
		scope
		Node, ServiceID, CheckID string
		Address, Token, PeerName ignored
	}
	if err := c.decode(&r); err != nil {
		return Response{}, err
	}
	return c.editCatalog(r.Node, r.scope, func(e *node.Edit, host node.Host) error {
		switch {
		case r.ServiceID != "":
			if i := e.Instance(host, r.ServiceID); i != nil {
				e.Deregister(i)
			}
		case r.CheckID == consulhost.MaintenanceCheck:
			e.EndHostMaintenance(host)
		case r.CheckID != "":
			e.RemoveCheck(host, r.CheckID)
		default:
			e.RemoveHost(host)
		}
		return nil
	})
}
