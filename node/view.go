package node

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// View is the result of a read: one immutable state of the registry.
type View struct {
	*catalog.State
	Age time.Duration // how old the state may be

	machine *fsm.Machine
}

// Summaries counts the instances of each service that match a query, in any status. It omits services without a match. Do not
// change the tags and zones in the result.
func (v View) Summaries(query registry.Query) []api.ServiceSummary {
	query.Status = "" // The status does not count as a condition.
	unfiltered := query.IsZero()
	query.Status = registry.StatusAny
	summaries := []api.ServiceSummary{}
	for s := range v.Services() {
		var summary api.ServiceSummary
		if unfiltered {
			summary = catalog.Summary(s, func(s *catalog.Service) api.ServiceSummary { return summarize(s, query) })
		} else {
			summary = summarize(s, query)
		}
		if summary.Instances > 0 {
			summaries = append(summaries, summary)
		}
	}
	return summaries
}

// summarize counts the instances of a service that match a query.
func summarize(s *catalog.Service, query registry.Query) api.ServiceSummary {
	instances := s.Select(query)
	summary := api.ServiceSummary{
		Name: s.Name(), Instances: len(instances), Tags: tagsOf(instances), Zones: map[string]api.ZoneSummary{},
		ModifyIndex: s.Index(), ChangedAt: s.ChangedAt(),
	}
	for _, i := range instances {
		zone := summary.Zones[i.Zone]
		zone.Instances++
		if i.Discoverable() {
			zone.Healthy++
			summary.Healthy++
		}
		summary.Zones[strings.Clone(i.Zone)] = zone
		switch {
		case i.Maintenance.Enabled:
			summary.Maintenance++
		case i.Status == registry.Unhealthy:
			summary.Unhealthy++
		case i.Status != registry.Healthy:
			summary.Unknown++
		case i.Preserved():
			summary.Preserved++
		case slices.ContainsFunc(i.Checks, func(c registry.Check) bool { return c.Status == registry.Warning }):
			summary.Warning++
		}
	}
	return summary
}

// tagsOf returns copies of the tags of instances, sorted and without duplicates.
func tagsOf(instances []*registry.Instance) []string {
	tags := []string{}
	for _, i := range instances {
		tags = append(tags, i.Tags...)
	}
	slices.Sort(tags)
	copies := []string{}
	for _, tag := range slices.Compact(tags) {
		copies = append(copies, strings.Clone(tag))
	}
	return copies
}

// Maintenances returns all instances in maintenance, including deregistered ones, sorted by service and ID.
func (v View) Maintenances() []api.MaintenanceEntry {
	all := []api.MaintenanceEntry{}
	for s := range v.Services() {
		if s.Healthy() == s.Len() {
			continue
		}
		for i := range s.Instances() {
			if i.Maintenance.Enabled {
				all = append(all, api.MaintenanceEntry{Service: i.Service, ID: i.ID, Reason: i.Maintenance.Reason, Registered: true})
			}
		}
	}
	now := registry.TimeOf(time.Now())
	for _, m := range v.Retained() {
		if now < m.Until {
			all = append(all, api.MaintenanceEntry{Service: m.Service, ID: m.ID, Reason: m.Reason, Until: m.Until})
		}
	}
	slices.SortFunc(all, func(a, b api.MaintenanceEntry) int {
		return cmp.Or(strings.Compare(a.Service, b.Service), strings.Compare(a.ID, b.ID))
	})
	return all
}
