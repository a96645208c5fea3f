package consul

import (
	"cmp"
	"strings"

	"github.com/musterhq/muster/internal/registry/consulhost"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// These are Consul's names for the statuses of a check.
// Only the result of [aggregate] can be maintenance.
const (
	passing     = "passing"
	warning     = "warning"
	critical    = "critical"
	maintenance = "maintenance"
)

// wireCheck is a check as Consul shows it.
type wireCheck struct {
	Node        string
	CheckID     string
	Name        string
	Status      string
	Notes       string
	Output      string
	ServiceID   string
	ServiceName serviceName
	ServiceTags []string
	Type        string
	Interval    string
	Timeout     string
	Definition  definition
	CreateIndex uint64
	ModifyIndex uint64
}

// definition says how to run a check. For a check of catalog/register, it only informs other tools:
// neither Consul nor Muster runs such a check.
type definition struct {
	HTTP                           string              `json:",omitzero"`
	Header                         map[string][]string `json:",omitempty"`
	Method                         string              `json:",omitzero"`
	Body                           string              `json:",omitzero"`
	TLSServerName                  string              `json:",omitzero"`
	TLSSkipVerify                  bool                `json:",omitzero"`
	TCP                            string              `json:",omitzero"`
	TCPUseTLS                      bool                `json:",omitzero"`
	UDP                            string              `json:",omitzero"`
	GRPC                           string              `json:",omitzero"`
	GRPCUseTLS                     bool                `json:",omitzero"`
	Interval                       duration            `json:",omitzero"`
	Timeout                        duration            `json:",omitzero"`
	DeregisterCriticalServiceAfter duration            `json:",omitzero"`
}

// checkDetails are the fields of a [catalogCheck] that Muster stores as JSON, to return them later.
type checkDetails struct {
	Type       string     `json:",omitzero"`
	Definition definition `json:",omitzero"`
}

func parseStatus(status string) (_ registry.Status, ok bool) {
	switch status {
	case passing:
		return registry.Healthy, true
	case warning:
		return registry.Warning, true
	default:
		return registry.Unhealthy, status == critical
	}
}

// statusOf returns Consul's status of a check. Muster also gives a check a warning if the fault
// seems to be in the network, in order to keep the instance in discovery. Such a warning counts as
// passing.
func statusOf(c *registry.Check) string {
	switch {
	case c.Warns():
		return warning
	case c.Status == registry.Healthy, c.Status == registry.Warning:
		return passing
	default:
		return critical
	}
}

// aggregate returns the worst status of checks.
func aggregate(checks []wireCheck) string {
	status := passing
	for _, c := range checks {
		if isMaintenanceCheck(c.CheckID) {
			return maintenance
		}
		if c.Status == critical || status == passing {
			status = c.Status
		}
	}
	return status
}

func isMaintenanceCheck(id string) bool {
	return id == consulhost.MaintenanceCheck || strings.HasPrefix(id, consulhost.ServiceMaintenanceCheck)
}

// showCheck returns shown with the fields of c. The caller has already set the fields about the
// host and the instance.
func showCheck(shown wireCheck, c *registry.Check) wireCheck {
	shown.Status = statusOf(c)
	shown.Output = c.Explanation()
	shown.Type = string(c.Type)
	if c.IsProbe() {
		shown.Interval = c.Interval.String()
		shown.Timeout = c.Timeout.String()
	}

	if c.Consul == nil {
		shown.CheckID = "service:" + shown.ServiceID + ":" + c.Name
		shown.Name = c.Name
		return shown
	}

	shown.CheckID = c.Name
	shown.Name = c.Consul.Name
	shown.Notes = c.Consul.Notes
	if !c.IsProbe() && c.TTL == 0 {
		details := decodeDetails[checkDetails](c.Consul.Details)
		shown.Type = details.Type
		shown.Definition = details.Definition
	}
	return shown
}

// checksOfHost returns the checks of a host itself. Clients expect the check serfHealth on each
// host that would have an agent in Consul. That check always passes, because the instances of a
// host do not depend on the node that took their registration.
func checksOfHost(host node.Host) (checks []wireCheck) {
	if !isExternal(host) {
		checks = append(checks, wireCheck{
			Node:        host.Name,
			CheckID:     consulhost.AgentCheck,
			Name:        "Serf Health Status",
			Status:      passing,
			Output:      "Placeholder check: Muster has no agents",
			CreateIndex: 1,
			ModifyIndex: 1,
		})
	}
	return append(checks, registeredChecks(host)...)
}

// registeredChecks is [checksOfHost] without serfHealth.
func registeredChecks(host node.Host) (checks []wireCheck) {
	if record := host.Record; record != nil {
		common := wireCheck{Node: nameOf(host), CreateIndex: record.CreateIndex, ModifyIndex: record.ModifyIndex}
		for n := range record.Checks {
			checks = append(checks, showCheck(common, &record.Checks[n]))
		}
	}
	if host.Maintenance != nil {
		checks = append(checks, showHostMaintenance(host))
	}
	return checks
}

// checksOfInstance returns the checks of an instance, with id as their ServiceID.
// The maintenance, the lease and the reported health of the instance are shown as checks too.
func checksOfInstance(i *registry.Instance, id string, host node.Host) (checks []wireCheck) {
	common := wireCheck{
		Node:        nameOf(host),
		ServiceID:   id,
		ServiceName: serviceName(i.DisplayService()),
		ServiceTags: i.Tags,
		CreateIndex: i.CreateIndex,
		ModifyIndex: i.ModifyIndex,
	}

	// An instance of the native API always has this check, because fabio, and Traefik when it
	// watches, only see instances that have a check.
	if i.Consul == nil || i.Reported.Status != "" {
		checks = append(checks, showLeaseAndReport(common, i))
	}
	for n := range i.Checks {
		checks = append(checks, showCheck(common, &i.Checks[n]))
	}

	// A maintenance that the instance has from its host is shown as a check of that host.
	shownOnHost := i.Consul != nil && i.Maintenance.Host == i.Consul.Host
	if i.Maintenance.Enabled && !shownOnHost {
		c := common
		c.CheckID = consulhost.ServiceMaintenanceCheck + c.ServiceID
		c.Name = "Service Maintenance Mode"
		c.Type = maintenance
		c.Status = critical
		c.Notes = i.Maintenance.Reason
		checks = append(checks, c)
	}
	return checks
}

// showLeaseAndReport is like [showCheck], for the check that stands for the lease and the reported
// health of i.
func showLeaseAndReport(shown wireCheck, i *registry.Instance) wireCheck {
	shown.CheckID = "service:" + shown.ServiceID
	if i.Consul != nil {
		// "service:ID" is also the default ID of a check that a client of Consul registers.
		shown.CheckID = "_service_report:" + shown.ServiceID
	}
	shown.Name = "Muster heartbeat and self-reported health check"
	if i.Lease != nil {
		shown.Type = string(registry.CheckTTL)
	}

	shown.Status = statusOf(&registry.Check{Status: cmp.Or(i.Reported.Status, registry.Healthy)})
	shown.Output = i.Reported.Output
	if i.Expired {
		shown.Status = critical
		shown.Output = "the lease has expired"
	}
	return shown
}
