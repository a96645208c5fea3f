package node

import (
	"context"
	"slices"
	"strings"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/internal/registry/sitecopy"
	"github.com/musterhq/muster/internal/registry/weight"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/catalog"
)

// Summaries counts the instances of each service that match a query, in any status. It omits
// services without a match. Do not change the tags and zones in the result. Call it within
// [Node.Compute].
func (v View) Summaries(ctx context.Context, query registry.Query) ([]api.ServiceSummary, error) {
	query.Status = "" // The status does not count as a condition.
	unfiltered := query.IsZero()
	query.Status = registry.StatusAny
	summaries := []api.ServiceSummary{}
	for s := range v.Services() {
		if unfiltered {
			summaries = append(summaries, catalog.Summary(s, func(s *catalog.Service) api.ServiceSummary {
				return summarize(s, slices.Collect(s.Instances()))
			}))
			continue
		}
		instances, err := s.Select(ctx, query)
		if err != nil {
			return nil, err
		}
		if len(instances) > 0 {
			summaries = append(summaries, summarize(s, instances))
		}
	}
	return summaries, nil
}

func summarize(s *catalog.Service, instances []*registry.Instance) api.ServiceSummary {
	summary := api.ServiceSummary{
		Name:        strings.Clone(instances[0].DisplayService()),
		Instances:   len(instances),
		Tags:        tagsOf(instances),
		Zones:       map[string]api.ZoneSummary{},
		ModifyIndex: s.Index(),
		ChangedAt:   s.ChangedAt(),
		ServedFrom:  summarizeSites(instances),
	}
	if r := s.Policy().RolloutRecords().Latest(); r != nil {
		summary.Rollout = new(summarizeRollout(r, s.CanaryShare()))
	}
	var consulDefault, ownDefault bool
	scale := weight.ScaleOf(s.Instances())
	for _, i := range instances {
		counted := scale.Apply(i).Weight
		consulDefault = consulDefault || counted == weight.ConsulDefault
		ownDefault = ownDefault || counted == registry.DefaultWeight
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
	summary.MixedWeights = consulDefault && ownDefault
	summary.MixedVersions = s.Policy().RolloutDuration() > 0 && hasMixedVersions(instances)
	return summary
}

// hasMixedVersions tells a missing version from an empty one, because rollouts reject the latter.
func hasMixedVersions(instances []*registry.Instance) bool {
	first, firstHasOne := instances[0].Metadata["version"]
	return slices.ContainsFunc(instances, func(i *registry.Instance) bool {
		version, hasOne := i.Metadata["version"]
		return version != first || hasOne != firstHasOne
	})
}

// summarizeSites counts the healthy copies from each other site. It returns nil if there are none.
func summarizeSites(instances []*registry.Instance) (sites []api.SiteSummary) {
	for _, i := range instances {
		site := sitecopy.Site(i.ID)
		if site == "" || !i.Discoverable() {
			continue
		}
		since := registry.TimeOf(sitecopy.Since(i))
		n := slices.IndexFunc(sites, func(s api.SiteSummary) bool { return s.Site == site })
		if n < 0 {
			n = len(sites)
			sites = append(sites, api.SiteSummary{Site: strings.Clone(site), Since: since})
		}
		sites[n].Healthy++
		sites[n].Since = min(sites[n].Since, since)
	}
	slices.SortFunc(sites, func(a, b api.SiteSummary) int { return strings.Compare(a.Site, b.Site) })
	return sites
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
