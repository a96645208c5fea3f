package consul

import (
	"cmp"
	"strings"

	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/registry/consulhost"
)

// Consul's names for the statuses of a check. Only an aggregate can have the last one.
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

// definition tells other tools how to run a check of the catalog. Neither Consul nor Muster runs it.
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

// checkDetails are the details of a check without a timer.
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

// statusOf returns Consul's status of a check. A warning about the network counts as passing, because its purpose is to
// keep the instance in discovery.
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
		switch {
		case c.CheckID == consulhost.MaintenanceCheck, strings.HasPrefix(c.CheckID, consulhost.ServiceMaintenanceCheck):
			return maintenance
		case c.Status == critical, status == passing:
			status = c.Status
		}
	}
	return status
}

// showCheck completes a check that has its host and instance.
func showCheck(shown wireCheck, c *registry.Check) wireCheck {
	shown.Status, shown.Output, shown.Type = statusOf(c), c.Output, string(c.Type)
	if c.IsProbe() {
		shown.Interval, shown.Timeout = c.Interval.String(), c.Timeout.String()
	}
	if c.Consul == nil {
		shown.CheckID, shown.Name = "service:"+shown.ServiceID+":"+c.Name, c.Name
		return shown
	}
	shown.CheckID, shown.Name, shown.Notes = c.Name, c.Consul.Name, c.Consul.Notes
	if !c.IsProbe() && c.TTL == 0 {
		details := decodeDetails[checkDetails](c.Consul.Details)
		shown.Type, shown.Definition = details.Type, details.Definition
	}
	return shown
}

// checksOfHost returns the checks of a host itself. Clients expect serfHealth where Consul has an agent. It always
// passes, because the instances of a host do not depend on the node that took their registration.
func checksOfHost(host node.Host) (checks []wireCheck) {
	if !isExternal(host) {
		checks = append(checks, wireCheck{
			Node: host.Name, CheckID: consulhost.AgentCheck, Name: "Serf Health Status", Status: passing, Output: "Muster has no agents",
			CreateIndex: 1, ModifyIndex: 1,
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

// checksOfInstance returns the checks of an instance under an ID.
// Its maintenance, its lease and its reports are shown as checks too.
func checksOfInstance(i *registry.Instance, id string, host node.Host) (checks []wireCheck) {
	common := wireCheck{
		Node: nameOf(host), ServiceID: id, ServiceName: serviceName(i.Spelling()), ServiceTags: i.Tags,
		CreateIndex: i.CreateIndex, ModifyIndex: i.ModifyIndex,
	}
	// An instance of the native API always has this check, because fabio and a watching Traefik only see instances with
	// one.
	if i.Consul == nil || i.Reported.Status != "" {
		c := common
		c.CheckID, c.Name, c.Output = "service:"+c.ServiceID, "Lease and reported health", i.Reported.Output
		c.Status = statusOf(&registry.Check{Status: cmp.Or(i.Reported.Status, registry.Healthy)})
		if i.Consul != nil {
			c.CheckID = "_service_report:" + c.ServiceID // One of its checks may have the other ID.
		}
		if i.Lease != nil {
			c.Type = string(registry.CheckTTL)
		}
		if i.Expired {
			c.Status, c.Output = critical, "the lease has expired"
		}
		checks = append(checks, c)
	}
	for n := range i.Checks {
		checks = append(checks, showCheck(common, &i.Checks[n]))
	}
	if m := i.Maintenance; m.Enabled && (i.Consul == nil || m.Host != i.Consul.Host) { // Otherwise its host has the check.
		c := common
		c.CheckID, c.Name, c.Type = consulhost.ServiceMaintenanceCheck+c.ServiceID, "Service Maintenance Mode", maintenance
		c.Status, c.Notes = critical, m.Reason
		checks = append(checks, c)
	}
	return checks
}
